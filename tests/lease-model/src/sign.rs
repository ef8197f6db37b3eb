//! Signs of life: a lock that a worker's listening connection holds, which the server frees when
//! the connection ends.
//!
//! Who looks at the lanes and misses the sign of a session halts it: its idle lanes become free,
//! and its number is set ahead, so that nothing more is handed out of them. What is in flight
//! waits: until then a process that lost only its connection has ended what it ran (the short
//! deadline), or has written that it has no sign (`sign`).

use crate::config::{Config, bits};
use crate::invariants::{TAKEN_WITH_SIGN, TAKEN_WITHIN_DEADLINE};
use crate::mutant::Mutant;
use crate::state::{H, Lanes, Life, Lock, Owner, Session, State, W, worker_of};
use crate::statement::Stmt;
use crate::step::Effect;
use crate::takeover::held;
use crate::work::{lapse, send};

/// Keys that a worker can have.
const KEYS: u8 = 8;
/// Halts of one session that the model has numbers for.
const MOST_HALTS: u8 = 3;
/// Numbers of statements from one halt to the next.
pub(crate) const GROUP: u8 = 32;

pub(crate) fn key_bit(key: u8) -> u32 {
    if key == 0 { 0 } else { 1 << key }
}

fn keys_of(worker: usize) -> u32 {
    0xff << (worker * usize::from(KEYS))
}

/// The worker's listening connection locks a fresh key.
pub(crate) fn listen(config: &Config, state: &mut State, worker: usize) {
    if config.signs {
        let me = &mut state.workers[worker];
        me.signs += 1;
        me.sign = u8::try_from(worker).unwrap_or(0) * KEYS + me.signs;
        state.locked |= key_bit(me.sign);
    }
}

/// Its process has ended.
pub(crate) fn fall_silent(state: &mut State, worker: usize) {
    state.locked &= !keys_of(worker);
}

impl State {
    /// Whether the sign of a session is missing.
    pub(crate) fn is_silent(&self, row: &Session) -> bool {
        row.life != 0 && (self.locked | self.void) & key_bit(row.life) == 0
    }
}

/// Whether the next statement has to be a `sign`.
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

/// The `sign` was answered.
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

/// Its number is behind: the session was halted. It goes on from the row's, with what it holds and
/// with the lanes that it finds.
pub(crate) fn halted(config: &Config, state: &mut State, worker: usize, number: u8) {
    let me = &mut state.workers[worker];
    (me.refused, me.turn) = (true, number);
    (me.unsure, me.dirty) = (!config.lacks(Mutant::HaltedKeepsMask), true);
}

/// The connection with the sign is lost, and both ends notice.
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

/// It listens again.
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

/// The short deadline passes.
pub(crate) fn run_out(state: &mut State, worker: usize) -> Effect {
    let me = &mut state.workers[worker];
    if !me.short || me.life != Life::Up {
        return None;
    }
    me.short = false;
    // Until a `sign` is answered nothing counts.
    me.refused = true;
    lapse(state, worker);
    Some(Ok(()))
}

/// The server starts again: all locks are gone, and each process learns why. Its lease
/// counts as before, and a short deadline that has not passed with it, for nobody can use
/// its old sign any more.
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

/// A look at the lanes misses the sign of a session: its idle lanes become free.
pub(crate) fn halt(config: &Config, state: &mut State, worker: usize, victim: Owner) -> Effect {
    let row = *state.row(victim)?;
    let me = state.owner(worker);
    if !state.is_silent(&row)
        || row.expired
        || row.lock != Lock::None
        || victim == me
        || row.turn / GROUP == MOST_HALTS
    {
        return None;
    }
    let missed = &mut state.workers[worker].missed;
    let is_new = *missed & key_bit(row.life) == 0;
    *missed |= key_bit(row.life);
    let lanes = state.lanes_of(row.no);
    let mut busy: Lanes = [0; H];
    if !config.lacks(Mutant::HaltFreesBusy) {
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
    if !config.lacks(Mutant::HaltWithoutNumber)
        && let Some(row) = state.row_mut(victim)
    {
        row.turn = (row.turn / GROUP + 1) * GROUP;
    }
    Some(Ok(()))
}

/// The takeover of a session whose sign was missed, and is missing still: the first part,
/// as `lock_expired`.
pub(crate) fn lock_silent(
    config: &Config,
    state: &mut State,
    worker: usize,
    victim: Owner,
) -> Effect {
    let row = *state.row(victim)?;
    let mutant = config.lacks(Mutant::SilenceNotTested);
    // Without the test, what was missed of this session once is enough.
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
    // The time from the first look without the sign to the takeover is longer than
    // the short deadline.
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
