//! Liveness locks, which the code calls *signs*. A worker's listening connection holds a lock, and the server releases
//! it when the connection ends.
//!
//! A worker that finds another session's lock missing *suspends* that session: it frees the session's idle lanes, and
//! advances its statement number so that it cannot claim from them. In-flight deliveries are taken over only after a
//! grace period. By then, a worker that only lost its connection has cancelled its handlers (the *short deadline*), or
//! has reported with the statement `sign` that it is alive without a lock.

use crate::config::{Config, bits};
use crate::invariants::{TAKEN_WITH_SIGN, TAKEN_WITHIN_DEADLINE};
use crate::mutant::Mutant;
use crate::state::{H, Lanes, Life, Lock, Owner, Session, State, W, worker_of};
use crate::statement::Stmt;
use crate::step::Effect;
use crate::takeover::held;
use crate::work::{lapse, send};

/// The number of lock keys available to each worker.
const KEYS: u8 = 8;
/// The maximum number of `suspend` calls per session. More would exhaust the model's statement sequence numbers.
const MAX_SUSPENSIONS: u8 = 3;
/// How many statement sequence numbers a session can use between two calls of `suspend`.
pub(crate) const GROUP: u8 = 32;

pub(crate) fn key_bit(key: u8) -> u32 {
    if key == 0 { 0 } else { 1 << key }
}

fn keys_of(worker: usize) -> u32 {
    0xff << (worker * usize::from(KEYS))
}

/// The worker takes a liveness lock with an unused lock key.
pub(crate) fn listen(config: &Config, state: &mut State, worker: usize) {
    if config.signs {
        let me = &mut state.workers[worker];
        me.signs += 1;
        me.sign = u8::try_from(worker).unwrap_or(0) * KEYS + me.signs;
        state.locked |= key_bit(me.sign);
    }
}

/// Releases the liveness locks of a worker whose process has ended.
pub(crate) fn fall_silent(state: &mut State, worker: usize) {
    state.locked &= !keys_of(worker);
}

impl State {
    /// Whether a session's liveness lock is missing.
    pub(crate) fn is_silent(&self, row: &Session) -> bool {
        row.life != 0 && (self.locked | self.void) & key_bit(row.life) == 0
    }
}

/// Whether the worker's next statement must be `sign`, which records its liveness lock.
pub(crate) fn must_sign(state: &State, worker: usize) -> bool {
    let me = &state.workers[worker];
    me.open && (me.refused || me.short || me.mark != me.sign)
}

pub(crate) fn send_sign(state: &mut State, worker: usize) {
    let me = &state.workers[worker];
    let stmt = Stmt::Sign {
        turn: me.turn + 1,
        life: me.sign,
        fresh: true,
    };
    send(state, worker, stmt);
}

/// Processes the response to the statement `sign`.
pub(crate) fn signed(config: &Config, state: &mut State, worker: usize, life: u8, fresh: bool) {
    if let Some(row) = state.row(state.owner(worker))
        && !config.lacks(Mutant::RenameNotLearned)
    {
        state.workers[worker].no = row.no;
    }
    let me = &mut state.workers[worker];
    (me.mark, me.refused) = (life, false);
    if fresh {
        (me.short, me.valid) = (false, true);
    }
}

/// The worker learns that its idle lanes were freed because its liveness lock was missing. It adopts the sequence
/// number in its session's row, keeps its in-flight deliveries, and rereads its lanes.
pub(crate) fn suspended(config: &Config, state: &mut State, worker: usize, number: u8) {
    let me = &mut state.workers[worker];
    (me.refused, me.turn) = (true, number);
    (me.unsure, me.dirty) = (!config.lacks(Mutant::SuspendedKeepsMask), true);
}

/// Cuts the connection that holds the liveness lock. Both the worker and the server notice.
pub(crate) fn cut(config: &Config, state: &mut State, worker: usize) -> Effect {
    let me = &mut state.workers[worker];
    if state.budget.cut == 0 || me.life != Life::Up || me.sign == 0 {
        return None;
    }
    state.budget.cut -= 1;
    state.locked &= !key_bit(me.sign);
    me.sign = 0;
    me.short = me.open && me.valid && !config.lacks(Mutant::NoShortDeadline);
    if !config.lacks(Mutant::RenewalBeforeLoss) {
        crate::faults::forget_renewal(me.out.as_mut().map(|out| &mut out.stmt));
    }
    Some(Ok(()))
}

/// The worker reopens its listening connection and takes a new liveness lock.
pub(crate) fn reconnect(config: &Config, state: &mut State, worker: usize) -> Effect {
    let me = &state.workers[worker];
    if !config.signs || me.life != Life::Up || me.sign != 0 || me.signs + 1 >= KEYS {
        return None;
    }
    listen(config, state, worker);
    if config.lacks(Mutant::ConnectionEndsDeadline) {
        state.workers[worker].short = false;
    }
    Some(Ok(()))
}

/// A worker that lost its liveness lock runs out of time to report that it is alive.
pub(crate) fn run_out(state: &mut State, worker: usize) -> Effect {
    let me = &mut state.workers[worker];
    if !me.short || me.life != Life::Up {
        return None;
    }
    me.short = false;
    // The worker cannot continue until the server acknowledges its report that it is alive (`Stmt::Sign`).
    me.refused = true;
    lapse(state, worker);
    Some(Ok(()))
}

/// Restarts the server, which releases all liveness locks. A lock from before the restart cannot justify a takeover, so
/// each worker trusts its lease again, unless its time to report a lost lock has already run out.
pub(crate) fn restart_server(config: &Config, state: &mut State) -> Effect {
    state.budget.restart = state.budget.restart.checked_sub(1)?;
    if !config.lacks(Mutant::SignOfAnyStart) {
        for worker in 0..W {
            state.void |= ((2 << state.workers[worker].signs) - 1) << (worker * usize::from(KEYS));
        }
    }
    state.locked = 0;
    for row in &mut state.sessions {
        (row.lock, row.read) = (Lock::None, 0);
    }
    for me in &mut state.workers {
        if config.lacks(Mutant::RestartEndsPassedDeadline) && me.open && me.life == Life::Up {
            me.valid = true;
        }
        (me.sign, me.short) = (0, false);
    }
    Some(Ok(()))
}

/// A worker finds another session's liveness lock missing, and frees that session's idle lanes.
pub(crate) fn suspend(config: &Config, state: &mut State, worker: usize, victim: Owner) -> Effect {
    let row = *state.row(victim)?;
    let me = state.owner(worker);
    if !state.is_silent(&row)
        || row.expired
        || row.lock != Lock::None
        || victim == me
        || row.turn / GROUP == MAX_SUSPENSIONS
    {
        return None;
    }
    let missed = &mut state.workers[worker].missed;
    let is_new = *missed & key_bit(row.life) == 0;
    *missed |= key_bit(row.life);
    let lanes = state.lanes_of(row.no);
    let mut busy: Lanes = [0; H];
    if !config.lacks(Mutant::SuspendFreesBusy) {
        for place in bits(held(config, state, &row, &lanes, u8::MAX)) {
            busy[config.deliveries[place].handler] |= 1 << config.deliveries[place].lane;
        }
    }
    let idle = |handler: usize| lanes[handler] & !busy[handler];
    if (0..H).all(|handler| idle(handler) == 0) {
        return is_new.then_some(Ok(()));
    }
    for handler in (0..H).filter(|&handler| idle(handler) != 0) {
        bits(idle(handler)).for_each(|lane| state.owners[handler][lane] = 0);
        state.epoch_counts(handler);
    }
    if !config.lacks(Mutant::SuspendWithoutNumber)
        && let Some(row) = state.row_mut(victim)
    {
        row.turn = (row.turn / GROUP + 1) * GROUP;
    }
    Some(Ok(()))
}

/// The first step of taking over a session whose liveness lock is still missing: locks the session's row.
pub(crate) fn lock_silent(
    config: &Config,
    state: &mut State,
    worker: usize,
    victim: Owner,
) -> Effect {
    let row = *state.row(victim)?;
    let mutant = config.lacks(Mutant::SilenceNotTested);
    // With this deliberate defect, a liveness lock that was missing once justifies a takeover without a second check.
    let wanted = if mutant {
        keys_of(worker_of(victim))
    } else {
        key_bit(row.life)
    };
    let is_missed = state.workers[worker].missed & wanted != 0 && (mutant || state.is_silent(&row));
    if !is_missed || row.expired || row.lock != Lock::None || victim == state.owner(worker) {
        return None;
    }
    let owner = &state.workers[worker_of(victim)];
    let lives = state.is_kept(victim) && owner.life == Life::Up;
    // A live worker that lost its liveness lock cancels its handlers before the takeover's grace period ends.
    if lives && owner.short && !config.lacks(Mutant::NoGrace) {
        return None;
    }
    if lives && owner.sign == row.life {
        return Some(Err(TAKEN_WITH_SIGN));
    }
    if lives && owner.valid {
        return Some(Err(TAKEN_WITHIN_DEADLINE));
    }
    if let Some(row) = state.row_mut(victim) {
        row.lock = Lock::Worker(u8::try_from(worker).unwrap_or(u8::MAX));
    }
    Some(Ok(()))
}
