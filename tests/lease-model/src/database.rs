//! The effect of each statement on the database's rows. Each statement is atomic.
//!
//! A result of `None` means that the statement waits for a lock. A session's statement finds the session's row by owner
//! and statement number. If no row matches, the statement changes nothing, except for completions, which are fenced
//! only by `claims`.

use crate::config::{Config, bits};
use crate::invariants::{
    CLAIM_ENDED, CLAIM_OF_OTHER, EFFECT_TWICE, FOREIGN_LANE, MARK_HIDES, NO_EFFECT,
};
use crate::liveness_lock::key_bit;
use crate::mutant::Mutant;
use crate::state::{D, H, Life, Lock, Owner, Ran, Row, Session, State, Tx, worker_of};
use crate::statement::{Answer, Stmt, Turn};

/// `None` if the statement waits for a lock, and an error if it violates an invariant.
pub(crate) type Outcome = Option<Result<Answer, &'static str>>;

/// Runs a statement of a session.
pub(crate) fn execute(config: &Config, state: &mut State, owner: Owner, stmt: &Stmt) -> Outcome {
    match stmt {
        Stmt::InsertSession { handlers, life, .. } => {
            Some(Ok(insert_session(config, state, owner, *handlers, *life)))
        }
        Stmt::Sign { turn, life, fresh } => {
            let Some(row) = me(config, state, owner, 0, *turn)? else {
                return Some(Ok(not_applied(state, owner)));
            };
            (row.turn, row.life) = (*turn, *life);
            row.expired &= !fresh;
            if config.lacks(Mutant::StartWhenWritten) {
                state.void &= !key_bit(*life);
            }
            Some(Ok(Answer::Ok))
        }
        Stmt::TouchSession {
            turn, wants, full, ..
        } => {
            let row = me(config, state, owner, 0, *turn)?;
            if let Some(row) = row {
                (row.turn, row.wants, row.full) = (*turn, *wants, *full);
            }
            Some(Ok(Answer::Ok))
        }
        Stmt::Shares => Some(Ok(shares(config, state, owner))),
        Stmt::Take { turn, counts, no } => take(config, state, owner, *turn, counts, *no),
        Stmt::HandBack { turn, lanes, no } => hand_back(config, state, owner, *turn, lanes, *no),
        Stmt::Rename { turn, no } => rename(config, state, owner, *turn, *no),
        Stmt::Turn(turn) => execute_turn(config, state, owner, turn),
        Stmt::Settle {
            turn,
            running,
            rescheduled,
            dead_lettered,
            released,
            claims,
        } => {
            let verdicts = [
                (*rescheduled, Row::Later),
                (*dead_lettered, Row::Dead),
                (*released, Row::Due),
            ];
            settle(config, state, owner, *turn, *running, verdicts, claims)
        }
        Stmt::Close { turn } => close(config, state, owner, *turn),
    }
}

/// Finds the session's row, as `WHERE owner = $1 AND turn < $n` does. Returns `None` while the row is locked, and
/// `Some(None)` if no row matches.
fn me<'s>(
    config: &Config,
    state: &'s mut State,
    owner: Owner,
    no: u8,
    turn: u8,
) -> Option<Option<&'s mut Session>> {
    let by_number = config.lacks(Mutant::SessionByNumber) && no > 0;
    let is_mine = |row: &Session| {
        if by_number {
            row.no == no
        } else {
            row.owner == owner
        }
    };
    let Some(row) = state.sessions.iter_mut().find(|row| is_mine(row)) else {
        return Some(None);
    };
    if row.lock != Lock::None && !config.lacks(Mutant::TakeoverReadsBeforeLock) {
        return None;
    }
    Some(Some(row).filter(|row| row.turn < turn || config.lacks(Mutant::NoTurnNumber)))
}

/// The response to a statement that matched no session row, because the row was deleted or the statement is outdated.
fn not_applied(state: &State, owner: Owner) -> Answer {
    state
        .row(owner)
        .map_or(Answer::SessionLost, |row| Answer::Ahead(row.turn))
}

/// The lowest session number that is not in use.
fn free_number(config: &Config, state: &State) -> Option<u8> {
    let used = |no: u8| {
        if config.lacks(Mutant::NumberByLanes) {
            state.owners.iter().flatten().any(|&owner| owner == no)
        } else {
            state.sessions.iter().any(|row| row.no == no)
        }
    };
    (1..=config.numbers).find(|&no| !used(no))
}

fn insert_session(
    config: &Config,
    state: &mut State,
    owner: Owner,
    handlers: u8,
    life: u8,
) -> Answer {
    let Some(no) = free_number(config, state) else {
        return Answer::NoNumber;
    };
    if state.row(owner).is_some() {
        return Answer::NoNumber;
    }
    state.sessions.push(Session {
        owner,
        no,
        turn: 0,
        expired: false,
        looks_over: false,
        was_over: false,
        lock: Lock::None,
        handlers,
        wants: false,
        full: false,
        in_flight: 0,
        read: 0,
        reach: 0,
        life,
    });
    Answer::Number(no)
}

fn shares(config: &Config, state: &mut State, owner: Owner) -> Answer {
    let Some(row) = state.row(owner).copied() else {
        return Answer::SessionLost;
    };
    let worker = worker_of(owner);
    let mine = state.lanes_of(row.no);
    let (mut free, mut workers, mut wanting, mut unwanted) = ([0; H], [0; H], 0, 0);
    for handler in bits(row.handlers) {
        let has = |other: &&Session| {
            config.lacks(Mutant::ShareAmongAll) || other.handlers & (1 << handler) != 0
        };
        let counted =
            |other: &&Session| (!other.expired && !state.is_silent(other)) || other.owner == owner;
        let count = |number: usize| u8::try_from(number).unwrap_or(u8::MAX);
        free[handler] = count(
            state.owners[handler][..config.lanes]
                .iter()
                .filter(|&&n| n == 0)
                .count(),
        );
        workers[handler] = count(state.sessions.iter().filter(counted).filter(has).count());
        let wants = |other: &Session| {
            !other.expired
                && other.owner != owner
                && other.wants
                && other.handlers & (1 << handler) != 0
        };
        wanting |= u8::from(state.sessions.iter().any(wants)) << handler;
        let seen = &mut state.workers[worker].seen_free;
        unwanted |= *seen & (1 << handler);
        *seen = (*seen & !(1 << handler)) | u8::from(free[handler] > 0) << handler;
    }
    if config.lacks(Mutant::FreeLeftAlone) {
        unwanted = 0;
    }
    Answer::Seen {
        mine,
        free,
        workers,
        wanting,
        unwanted,
        spare: state.spare(owner),
    }
}

fn take(
    config: &Config,
    state: &mut State,
    owner: Owner,
    turn: u8,
    counts: &[u8; H],
    number: u8,
) -> Outcome {
    let no = if config.lacks(Mutant::LanesWithoutOwnRow) {
        number
    } else {
        let Some(row) = me(config, state, owner, number, turn)? else {
            return Some(Ok(not_applied(state, owner)));
        };
        row.turn = turn;
        row.no
    };
    let (mut changed, mut mine) = (0, [0; H]);
    for (handler, &count) in counts.iter().enumerate() {
        for lane in (0..config.lanes)
            .filter(|&lane| state.owners[handler][lane] == 0)
            .take(count.into())
            .collect::<Vec<_>>()
        {
            state.owners[handler][lane] = no;
            changed |= 1 << handler;
        }
    }
    for handler in bits(changed) {
        state.epoch_counts(handler);
        mine[handler] = state.lanes_of(no)[handler];
    }
    Some(Ok(Answer::Taken { changed, mine }))
}

fn hand_back(
    config: &Config,
    state: &mut State,
    owner: Owner,
    turn: u8,
    lanes: &[u8; H],
    number: u8,
) -> Outcome {
    let no = if config.lacks(Mutant::LanesWithoutOwnRow) {
        number
    } else {
        let Some(row) = me(config, state, owner, number, turn)? else {
            return Some(Ok(not_applied(state, owner)));
        };
        row.turn = turn;
        row.no
    };
    for (handler, &set) in lanes.iter().enumerate() {
        for lane in bits(set) {
            let byte = &mut state.owners[handler][lane];
            if *byte == no || config.lacks(Mutant::HandBackAnyByte) {
                *byte = 0;
                state.epoch_counts(handler);
            }
        }
    }
    Some(Ok(Answer::Ok))
}

/// Gives a session an unused number, and moves its lanes to that number. The real store also changes the session's
/// owner id to reject delayed statements, but the model rejects them by their sequence numbers.
fn rename(config: &Config, state: &mut State, owner: Owner, turn: u8, old: u8) -> Outcome {
    let free: Option<u8> = free_number(config, state);
    if let Some(row) = me(config, state, owner, 0, turn)? {
        let new: u8 = free.unwrap_or(row.no);
        (row.turn, row.no) = (turn, new);
        let lanes = state.owners.iter_mut().flatten();
        lanes.filter(|no| **no == old).for_each(|no| *no = new);
    }
    Some(Ok(Answer::Ok))
}

/// The deliveries that a turn would claim, given the rows that are committed now.
pub(crate) fn picks(config: &Config, state: &State, turn: &Turn) -> u8 {
    let own = turn.running | turn.done;
    let mut picked = 0;
    for (place, delivery) in config.deliveries.iter().enumerate() {
        let chain = config.chain(place);
        let due = state.deliveries[place].row == Row::Due;
        if !due || turn.lanes[delivery.handler] & (1 << delivery.lane) == 0 {
            continue;
        }
        if delivery.key.is_none() {
            picked |= (1 << place) & !own;
        } else if turn.busy & chain == 0 || config.lacks(Mutant::BusyKeys) {
            let skipped: u8 = skipped(config, state, turn.marked & chain);
            picked |= run(config, state, chain & !skipped, own, turn.goes_on & chain);
        }
    }
    picked
}

/// Returns the deliveries that a claim skips in one key. It skips those in `marked`, but only up to the first that is
/// unfinished and was claimed before.
fn skipped(config: &Config, state: &State, marked: u8) -> u8 {
    let has_returned = |place: &usize| {
        let delivery = &state.deliveries[*place];
        delivery.is_live() && delivery.claims > 0 && !config.lacks(Mutant::MarksIgnoreReturned)
    };
    bits(marked)
        .find(has_returned)
        .map_or(marked, |first| marked & config.before(first))
}

/// Selects a key's next run. The run starts at the first pending delivery that follows those in `ended`.
fn run(config: &Config, state: &State, chain: u8, own: u8, ended: u8) -> u8 {
    let mut run: u8 = 0;
    let behind = ended.checked_ilog2().map_or(0, |last| (2 << last) - 1);
    for place in bits(chain & !own & !behind) {
        let delivery = &state.deliveries[place];
        if !delivery.is_live() {
            continue;
        }
        let clean =
            delivery.claims == 0 && bits(run).all(|before| state.deliveries[before].claims == 0);
        let fits = run == 0 || clean || config.lacks(Mutant::RunsOfReturned);
        if delivery.row != Row::Due || !fits || run.count_ones() >= config.run {
            break;
        }
        run |= 1 << place;
    }
    run
}

fn execute_turn(config: &Config, state: &mut State, owner: Owner, turn: &Turn) -> Outcome {
    let fits = me(config, state, owner, turn.no, turn.turn)?.is_some();
    let picked = turn.read.unwrap_or_else(|| picks(config, state, turn));
    if turn.marked != 0
        && picks(config, state, turn) != picks(config, state, &Turn { marked: 0, ..*turn })
    {
        return Some(Err(MARK_HIDES));
    }
    let done = match delete_done(config, state, owner, turn)? {
        Ok(done) => done,
        Err(rule) => return Some(Err(rule)),
    };
    let gone = bits(turn.done & !done).filter(|&place| state.deliveries[place].row == Row::Done);
    let gone = gone.fold(0, |set, place| set | 1 << place);
    let wanted = picked != 0 || turn.record;
    if fits && wanted && turn.moved {
        let lost = config.lacks(Mutant::MovedIsLost);
        return Some(Ok(if lost {
            Answer::SessionLost
        } else {
            Answer::Moved { done }
        }));
    }
    let recorded = fits && wanted;
    let reach = reachable(state);
    if recorded && let Some(row) = me(config, state, owner, turn.no, turn.turn)? {
        row.turn = turn.turn;
        row.in_flight = turn.running | picked;
        row.expired &= !turn.renew;
        row.looks_over &= !turn.renew;
        row.reach |= reach;
    }
    let blind = config.lacks(Mutant::TurnWithoutRow) && state.is_kept(owner);
    if !recorded && !blind {
        let lost = state.row(owner).is_none() || wanted;
        let answer = Answer::Turned {
            done,
            gone,
            picks: 0,
            claims: [0; D],
        };
        return Some(Ok(if lost {
            not_applied(state, owner)
        } else {
            answer
        }));
    }
    if foreign(config, state, owner, picked) {
        return Some(Err(FOREIGN_LANE));
    }
    for place in bits(turn.dropped) {
        if state.deliveries[place].holder == owner {
            state.deliveries[place].holder = 0;
        }
    }
    for place in bits(picked) {
        (state.deliveries[place].holder, state.deliveries[place].ran) = (owner, Ran::Not);
    }
    Some(Ok(Answer::Turned {
        done,
        gone,
        picks: picked,
        claims: state.deliveries.map(|delivery| delivery.claims),
    }))
}

/// Whether any delivery in `picks` is in a lane that the session does not own.
fn foreign(config: &Config, state: &State, owner: Owner, picked: u8) -> bool {
    let Some(row) = state.row(owner) else {
        return false;
    };
    let lanes = state.lanes_of(row.no);
    bits(picked)
        .map(|place| config.deliveries[place])
        .any(|one| lanes[one.handler] & (1 << one.lane) == 0)
}

/// Deletes the completed deliveries whose fencing token (the claim count) matches, whichever session sent the statement
/// and however late it arrives.
fn delete_done(
    config: &Config,
    state: &mut State,
    owner: Owner,
    turn: &Turn,
) -> Option<Result<u8, &'static str>> {
    let mut done = 0;
    for place in bits(turn.done) {
        let delivery = &state.deliveries[place];
        let same =
            delivery.claims == turn.claims[place] || config.lacks(Mutant::CompletionWithoutClaims);
        if !delivery.is_live() || !same {
            continue;
        }
        if delivery.tx != Tx::None {
            return None;
        }
        if delivery.holder != owner {
            return Some(Err(CLAIM_ENDED));
        }
        if config.is_transactional(place) {
            return Some(Err(NO_EFFECT));
        }
        end_claim(state, place, Row::Done);
        done |= 1 << place;
    }
    Some(Ok(done))
}

/// The deliveries whose due time is not in the future.
fn reachable(state: &State) -> u8 {
    let due = state
        .deliveries
        .iter()
        .enumerate()
        .filter(|(_, delivery)| delivery.row != Row::Later);
    due.fold(0, |set, (place, _)| set | 1 << place)
}

/// Ends a delivery's claim, and sets its row to the state `row`.
pub(crate) fn end_claim(state: &mut State, place: usize, row: Row) {
    let delivery = &mut state.deliveries[place];
    (delivery.row, delivery.holder, delivery.ran, delivery.tx) = (row, 0, Ran::Not, Tx::None);
    if row == Row::Done {
        delivery.claims = 0;
        state.innocent &= !(1 << place);
    }
}

fn settle(
    config: &Config,
    state: &mut State,
    owner: Owner,
    turn: u8,
    running: u8,
    verdicts: [(u8, Row); 3],
    claims: &[u8; D],
) -> Outcome {
    let Some(row) = me(config, state, owner, 0, turn)? else {
        return Some(Ok(not_applied(state, owner)));
    };
    let old = row.in_flight;
    row.turn = turn;
    row.in_flight = if config.lacks(Mutant::SettleKeepsInFlight) {
        old
    } else {
        running
    };
    let mut applied = 0;
    for (set, verdict) in verdicts {
        for place in bits(set) {
            let delivery = &state.deliveries[place];
            if !delivery.is_live() || delivery.claims != claims[place] {
                continue;
            }
            if delivery.tx != Tx::None {
                return None;
            }
            if delivery.holder != owner {
                return Some(Err(CLAIM_OF_OTHER));
            }
            // Releasing a delivery does not change its due time.
            let to = if verdict == Row::Due {
                delivery.row
            } else {
                verdict
            };
            state.deliveries[place].claims += 1;
            end_claim(state, place, to);
            applied |= 1 << place;
            if verdict == Row::Later {
                for row in &mut state.sessions {
                    row.reach &= !(1 << place);
                }
            }
        }
    }
    Some(Ok(Answer::Settled { applied }))
}

fn close(config: &Config, state: &mut State, owner: Owner, turn: u8) -> Outcome {
    let Some(row) = me(config, state, owner, 0, turn)?.copied() else {
        return Some(Ok(not_applied(state, owner)));
    };
    let lanes = state.lanes_of(row.no);
    let listed = |place: &usize| {
        let delivery = &config.deliveries[*place];
        state.deliveries[*place].is_live() && lanes[delivery.handler] & (1 << delivery.lane) != 0
    };
    let held: Vec<usize> = bits(row.in_flight & row.reach).filter(listed).collect();
    if held
        .iter()
        .any(|&place| state.deliveries[place].tx != Tx::None)
    {
        return None;
    }
    for place in held {
        state.deliveries[place].claims += 1;
        let row = state.deliveries[place].row;
        end_claim(state, place, row);
    }
    if !config.lacks(Mutant::LeaveKeepsLanes) {
        free_lanes(state, row.no, u8::MAX);
    }
    state.sessions.retain(|other| other.owner != owner);
    Some(Ok(Answer::Ok))
}

/// `free_pairs`: frees every lane that session number `no` owns for these handlers.
pub(crate) fn free_lanes(state: &mut State, no: u8, handlers: u8) {
    for handler in bits(handlers).filter(|&handler| handler < H) {
        if state.owners[handler].contains(&no) {
            state.owners[handler] =
                state.owners[handler].map(|byte| if byte == no { 0 } else { byte });
            state.epoch_counts(handler);
        }
    }
}

/// Deletes the delivery's row as the last statement of a handler's transaction. Returns `false` if no row matches the
/// claim.
pub(crate) fn complete_in(
    config: &Config,
    state: &mut State,
    place: usize,
    claims: u8,
) -> Option<bool> {
    let delivery = &mut state.deliveries[place];
    if delivery.tx != Tx::None {
        return None;
    }
    let same = delivery.claims == claims || config.lacks(Mutant::CompletionWithoutClaims);
    if delivery.is_live() && same {
        delivery.tx = Tx::Open;
        return Some(true);
    }
    Some(false)
}

/// Commits a handler's transaction, which applies its effect and completes the delivery.
pub(crate) fn commit(state: &mut State, place: usize) -> Result<(), &'static str> {
    if state.effects & (1 << place) != 0 {
        return Err(EFFECT_TWICE);
    }
    state.effects |= 1 << place;
    end_claim(state, place, Row::Done);
    Ok(())
}

/// Whether a session's lease can expire now, which requires that its worker is frozen or no longer holds the session.
pub(crate) fn may_expire(config: &Config, state: &State, row: &Session) -> bool {
    config.leases_end
        && !row.expired
        && (!state.is_kept(row.owner) || state.workers[worker_of(row.owner)].life == Life::Paused)
}
