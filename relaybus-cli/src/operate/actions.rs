//! The commands that change the store: plan the action, ask for confirmation, run it and print the outcome.

use std::io::{IsTerminal, stderr, stdin};
use std::time::Duration;

use relaybus::Error;
use relaybus::admin::{Action, ActionRecord, Actor, Admin, Count, PauseTarget};
use relaybus::clock::{Clock, SystemClock};

use super::arguments::{
    ActionCommand, ActionsCommand, Backfill, Begun, Consent, DeadAction, Erase, Target,
    TimersCommand,
};
use super::output::Output;
use super::progress::with_progress;
use super::selection::{self, Pending};
use super::text::Text;
use super::views;
use crate::outcome::{Failure, Outcome};

/// How many times the result of a trial requeue is polled, at four polls per second.
const MAX_TRIAL_POLLS: usize = 20;

pub(super) async fn run(
    admin: &Admin,
    command: ActionCommand,
    out: &Output,
) -> Result<Outcome, Failure> {
    let target = |Target { handler, key }| PauseTarget { handler, key };
    let (action, consent, reason) = match command {
        ActionCommand::RunNow {
            deed,
            first,
            spread,
        } => {
            let action: Action =
                match selection::pending(admin, deed.on, first.is_some() || spread.is_some())
                    .await?
                {
                    Pending::One(delivery) => Action::RunNow { delivery },
                    Pending::Retries(retries) => {
                        let action: Action = first
                            .into_iter()
                            .fold(Action::run_retries(retries), Action::first);
                        spread.into_iter().fold(action, Action::spread)
                    }
                };
            (action, deed.consent, deed.reason)
        }
        ActionCommand::GiveUp { deed, release } => {
            let action: Action = match selection::pending(admin, deed.on, false).await? {
                Pending::One(delivery) => Action::give_up(delivery),
                Pending::Retries(retries) => Action::give_up_retries(retries),
            };
            let action: Action = if release { action.release() } else { action };
            (action, deed.consent, deed.reason)
        }
        ActionCommand::Deliver { deed, again } => {
            let delivery = admin.resolve(&deed.on.id).await?;
            let action = match again {
                true => Action::DeliverAgain { delivery },
                false => Action::Deliver { delivery },
            };
            (action, deed.consent, deed.reason)
        }
        ActionCommand::Pause(deed) => (Action::Pause(target(deed.on)), deed.consent, deed.reason),
        ActionCommand::Resume(deed) => (Action::Resume(target(deed.on)), deed.consent, deed.reason),
        ActionCommand::HandOver(deed) => {
            let (from, to) = (deed.on.from, deed.on.to);
            (Action::HandOver { from, to }, deed.consent, deed.reason)
        }
        ActionCommand::Unsubscribe(deed) => {
            let action = Action::Unsubscribe {
                handler: deed.on.handler,
                event_type: deed.on.event_type,
                discard: deed.on.discard,
            };
            (action, deed.consent, deed.reason)
        }
        ActionCommand::Backfill(deed) => {
            (backfill(admin, deed.on).await?, deed.consent, deed.reason)
        }
        ActionCommand::EndSession(deed) => {
            let session = deed.on.session;
            (Action::EndSession { session }, deed.consent, deed.reason)
        }
        ActionCommand::ClearRetention(deed) => {
            let action = Action::ClearRetention {
                setting: deed.on.setting,
            };
            (action, deed.consent, deed.reason)
        }
        ActionCommand::Erase(deed) => (erasure(deed.on), deed.consent, deed.reason),
        ActionCommand::Purge(deed) => {
            let (completed, dead) = (deed.on.completed, deed.on.dead);
            (Action::Purge { completed, dead }, deed.consent, deed.reason)
        }
    };
    act(admin, action, &consent, &reason, out).await
}

async fn backfill(admin: &Admin, on: Backfill) -> Result<Action, Failure> {
    let (handler, now) = (on.handler, admin.now().await?);
    let since = on.since.map(|since| since.start(now)).transpose()?;
    Ok(match (on.none, on.again) {
        (true, _) => Action::SkipBackfill { handler },
        (_, true) => Action::BackfillAgain { handler, since },
        _ => Action::Backfill { handler, since },
    })
}

fn erasure(Erase { of, types, discard }: Erase) -> Action {
    let action: Action = Action::erase_key(of.key).of_types(types);
    if discard {
        action.discard_work()
    } else {
        action
    }
}

pub(super) async fn on_dead(
    admin: &Admin,
    command: DeadAction,
    out: &Output,
) -> Result<Outcome, Failure> {
    let (action, consent, reason) = match command {
        DeadAction::Requeue {
            deed,
            first,
            spread,
        } => {
            let selection = selection::dead_letters(admin, deed.on).await?;
            (
                Action::Requeue {
                    selection,
                    first,
                    spread,
                },
                deed.consent,
                deed.reason,
            )
        }
        DeadAction::Discard(deed) => {
            let selection = selection::dead_letters(admin, deed.on).await?;
            (Action::Discard { selection }, deed.consent, deed.reason)
        }
    };
    act(admin, action, &consent, &reason, out).await
}

pub(super) async fn on_timer(
    admin: &Admin,
    TimersCommand::Cancel(deed): TimersCommand,
    out: &Output,
) -> Result<Outcome, Failure> {
    let action: Action = Action::cancel_timer(deed.on.name);
    act(admin, action, &deed.consent, &deed.reason, out).await
}

async fn act(
    admin: &Admin,
    action: Action,
    consent: &Consent,
    reason: &str,
    out: &Output,
) -> Result<Outcome, Failure> {
    for handler in action.handlers() {
        if let Err(unknown) = admin.require_known(handler).await {
            // Print the dry run's JSON even for an unknown handler, because scripts parse it.
            if consent.dry_run && out.is_json {
                out.json(&admin.plan(action).await?)?;
            }
            return Err(unknown.into());
        }
    }
    let plan = admin.plan(action).await?;
    let mut text = views::plan(&plan);
    if plan.count.is_some_and(Count::is_zero) {
        if let Action::EraseKey { .. } = plan.action
            && !consent.dry_run
        {
            out.show(&plan, text)?;
            return Err("the key was not erased, because it has unfinished work: to delete that too, pass `--discard`; to spare it, select the other types with `--type`".into());
        }
        text.line("Nothing to do.");
        return out.show(&plan, text).map(|()| Outcome::Found);
    }
    if consent.dry_run {
        return out.show(&plan, text).map(|()| Outcome::Clean);
    }
    confirm(
        &text,
        plan.action.verb(),
        plan.number_to_type(),
        consent,
        out,
    )?;
    let (action, actor) = (plan.action.clone(), actor());
    let record = with_progress(admin, &action, None, admin.act(plan, &actor, reason)).await?;
    out.show(&record, views::outcome(&record))?;
    if record.count == 0 && record.unsubscribed == 0 {
        return Ok(Outcome::Found);
    }
    if matches!(
        record.action,
        Action::Requeue { first: Some(_), .. } | Action::RunRetries { first: Some(_), .. }
    ) && !out.is_json
    {
        return follow(admin, &record, out).await;
    }
    Ok(Outcome::Clean)
}

pub(super) async fn on_begun(
    admin: &Admin,
    command: &ActionsCommand,
    out: &Output,
) -> Result<Outcome, Failure> {
    let (ActionsCommand::Continue(Begun { number, consent })
    | ActionsCommand::Abandon(Begun { number, consent })) = command;
    let begun = admin.action(*number).await?;
    let mut text = Text::of(format!("{}, by {}", begun.action.command(), begun.actor));
    text.append(views::outcome(&begun));
    if begun.left_to_delete > 0 {
        text.line(format!(
            "Left to delete permanently: {}",
            begun.left_to_delete
        ));
    }
    if consent.dry_run || begun.is_finished {
        out.show(&begun, text)?;
    } else {
        let record = if let ActionsCommand::Abandon(_) = command {
            confirm(&text, "Abandon", None, consent, out)?;
            admin.abandon_action(*number, &actor()).await?
        } else {
            confirm(&text, "Continue", begun.number_to_type(), consent, out)?;
            let actor: Actor = actor();
            let work = admin.continue_action(*number, &actor);
            with_progress(admin, &begun.action, Some(*number), work).await?
        };
        out.show(&record, views::outcome(&record))?;
    }
    Ok(if begun.is_finished {
        Outcome::Found
    } else {
        Outcome::Clean
    })
}

/// Shows the plan and returns once the user has confirmed it. The prompt goes to standard error, so that it
/// stays visible when the output is piped.
fn confirm(
    plan: &Text,
    verb: &str,
    to_type: Option<u64>,
    consent: &Consent,
    out: &Output,
) -> Result<(), Failure> {
    if consent.yes {
        return if out.is_json { Ok(()) } else { out.text(plan) };
    }
    plan.lines()
        .iter()
        .for_each(|(_, line)| eprintln!("{line}"));
    if !stdin().is_terminal() || !stderr().is_terminal() {
        return Err(Error::configuration(
            "cannot ask for confirmation without a terminal: pass `--yes` or `--dry-run`",
        )
        .into());
    }
    match to_type {
        Some(count) => eprint!("{verb}? Type {count} to confirm: "),
        None => eprint!("{verb}? [y/N] "),
    }
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    let answer = answer.trim().to_lowercase();
    match to_type {
        Some(count) if answer.replace(',', "") == count.to_string() => Ok(()),
        None if answer == "y" || answer == "yes" => Ok(()),
        _ => Err("the action was not confirmed: nothing was changed".into()),
    }
}

async fn follow(admin: &Admin, record: &ActionRecord, out: &Output) -> Result<Outcome, Failure> {
    for _ in 0..MAX_TRIAL_POLLS {
        if admin.trial(record).await?.waiting == 0 {
            break;
        }
        SystemClock::default()
            .sleep(Duration::from_millis(250))
            .await;
    }
    let trial = admin.trial(record).await?;
    out.text(&Text::of(trial.to_string()))?;
    Ok(if trial.failing + trial.dead > 0 {
        Outcome::Found
    } else {
        Outcome::Clean
    })
}

/// The name for the audit log. It comes from the environment and is not verified: the database's privileges
/// decide what the user may do.
pub(super) fn actor() -> Actor {
    let mut names = ["RELAYBUS_ACTOR", "SUDO_USER", "USER", "USERNAME"]
        .into_iter()
        .flat_map(std::env::var);
    Actor::new(
        names
            .find(|name| !name.is_empty())
            .unwrap_or_else(|| "terminal".to_owned()),
    )
}
