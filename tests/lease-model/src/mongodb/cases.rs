//! The configurations that are searched, and for each rule a configuration that fails without the rule.

use super::config::promise::{
    ALONE, ATTEMPTS, CLAIM, DOUBT, DUE, DURABLE, FENCE, LIMIT, ORDER, PAUSE,
};
use super::config::{Config, Rule};
use crate::explore::STUCK;

/// The configurations that take only seconds to search.
#[must_use]
pub fn few() -> Vec<Config> {
    let few = [
        ("kk", "clfh"),
        ("kk", "plfh"),
        ("kk", "Tplf"),
        ("kk", "Tclh"),
        ("kkk", "clf"),
        ("u", "cpllh"),
        ("uo", "clh"),
        ("klk", "Prc"),
        ("kk", "slf"),
        ("kk", "Gslf"),
        ("kk", "Tskl"),
        ("uo", "sc"),
    ];
    few.map(|(work, troubles)| Config::new(work, troubles))
        .into()
}

/// Every configuration. Searching them takes minutes.
#[must_use]
pub fn every() -> Vec<Config> {
    let mut all = few();
    let (one_run, two_runs) = (
        ["cllfh", "pllf", "cplf", "ppl", "Prclf", "sklfh", "sscl"],
        ["clfh", "plh", "plf", "cpf", "Prcl", "sklf", "sph"],
    );
    for (work, troubles) in [
        ("kkk", one_run),
        ("klk", one_run),
        ("kku", two_runs),
        ("kko", two_runs),
    ] {
        for troubles in troubles {
            all.push(Config::new(work, troubles));
            all.push(Config::new(work, &format!("T{troubles}")));
        }
    }
    all
}

/// A set of omitted rules, and a configuration that fails without them.
#[derive(Clone, Debug)]
pub struct Catch {
    /// The omitted rules. Usually there is one, or several if they compensate for each other.
    pub rules: &'static [Rule],
    /// The guarantee that is violated without the rules.
    pub promise: &'static str,
    /// The configuration, with the rules left out.
    pub config: Config,
}

/// The cases that show that each rule is necessary.
#[must_use]
pub fn catches() -> Vec<Catch> {
    const STALE_LIST: &[Rule] = &[
        Rule::EveryCommandLists,
        Rule::TakeoverWithinPairs,
        Rule::LookAfterMiss,
    ];
    let catch = |rules: &'static [Rule], work, troubles, promise| Catch {
        rules,
        promise,
        config: Config {
            without: rules.to_vec(),
            watched: Some(promise),
            ..Config::new(work, troubles)
        },
    };
    vec![
        catch(&[Rule::PairsAfterDoubt], "u", "l", STUCK),
        catch(&[Rule::ListHasClaims], "u", "fc", ATTEMPTS),
        catch(&[Rule::WalkStopsAtSettled], "kk", "flc", ATTEMPTS),
        catch(&STALE_LIST[..2], "u", "lhc", CLAIM),
        catch(STALE_LIST, "kk", "lhc", ORDER),
        catch(&[Rule::ClaimsInWrites], "u", "Tp", FENCE),
        catch(&[Rule::TakeoverCountsUp], "u", "p", FENCE),
        catch(&[Rule::Numbers], "u", "lc", CLAIM),
        catch(&[Rule::RecordNeedsDocument], "u", "p", ALONE),
        catch(&[Rule::UniqueOwner], "u", "", ALONE),
        catch(&[Rule::RecordBeforeHandOut], "u", "lc", CLAIM),
        catch(&[Rule::HandLeftOut], "u", "", CLAIM),
        catch(&[Rule::OrphansStayBusy], "kk", "p", ALONE),
        catch(&[Rule::LeavingIsMasked], "u", "lhh", CLAIM),
        catch(&[Rule::HandBackWhenIdle], "u", "h", ALONE),
        catch(&[Rule::LocalDeadline], "u", "p", ALONE),
        catch(&[Rule::NextAfterCompletion], "kk", "", ORDER),
        catch(&[Rule::CutAtNotDue], "kl", "", DUE),
        catch(&[Rule::GiveUpOnConflict], "u", "Tp", CLAIM),
        catch(&[Rule::OnlyHeadsCounted], "kk", "c", ATTEMPTS),
        catch(&[Rule::KeyCounter], "kk", "P", ORDER),
        catch(&[Rule::Margin], "u", "p", ALONE),
        catch(&[Rule::DoubtWaits], "u", "Tl", DOUBT),
        catch(&[Rule::MajorityReads], "u", "Pr", DURABLE),
        catch(&[Rule::SilentWorkIsDelayed], "u", "s", ALONE),
        catch(&[Rule::WholeRunIsReserved], "kk", "s", ALONE),
        catch(&[Rule::ReservationsAreUsed], "u", "s", PAUSE),
        catch(&[Rule::ReservationEndsWhenDue], "u", "s", FENCE),
        catch(&[Rule::ReservedStartsAreCounted], "kk", "s", ATTEMPTS),
        catch(&[Rule::OwnersIgnoreReservations], "kk", "Gs", LIMIT),
    ]
}
