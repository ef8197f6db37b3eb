//! Faults and other external events: crashes, freezes, lost responses, late statements and the passing of time.

use crate::config::{Config, bits};
use crate::database::{commit, execute, may_expire};
use crate::lanes::leave_lane;
use crate::liveness_lock::{fall_silent, listen};
use crate::mutant::Mutant;
use crate::state::{Hold, Life, Lock, Owner, Row, State, Tx, Worker, worker_of};
use crate::statement::Stmt;
use crate::step::Effect;
use crate::takeover::{roll_back, victim};
use crate::turns::lost_answer;
use crate::work::lapse;

/// Crashes a worker. Its pending statement may still run, and its handlers' transactions may still commit.
pub(crate) fn crash(state: &mut State, worker: usize) -> Effect {
    if state.budget.crash == 0 || !matches!(state.workers[worker].life, Life::Up | Life::Paused) {
        return None;
    }
    state.budget.crash -= 1;
    if let Some(victim) = victim(state, worker)
        && let Some(row) = state.row_mut(victim)
    {
        row.lock = Lock::Loose;
    }
    let me = state.workers[worker];
    leave_running(
        state,
        worker,
        me.out
            .and_then(|out| out.answer.is_none().then_some(out.stmt)),
    );
    for place in bits(me.holds(|hold| hold == Hold::InTx)) {
        state.deliveries[place].tx = Tx::Loose;
    }
    fall_silent(state, worker);
    state.workers[worker] = Worker {
        life: Life::Down,
        signs: me.signs,
        ..Worker::fresh(me.handlers, me.incarnation)
    };
    Some(Ok(()))
}

/// Records a statement that the worker has abandoned, because the server may still run it.
fn leave_running(state: &mut State, worker: usize, stmt: Option<Stmt>) {
    if let Some(stmt) = stmt.filter(|stmt| *stmt != Stmt::Shares) {
        let owner = state.owner(worker);
        state.late.push((owner, stmt));
    }
}

/// Restarts a crashed worker with a new owner id.
pub(crate) fn restart(config: &Config, state: &mut State, worker: usize) -> Effect {
    let handlers = config.workers.get(worker)?.later;
    let me = &mut state.workers[worker];
    if me.life != Life::Down || handlers == 0 {
        return None;
    }
    *me = Worker {
        signs: me.signs,
        ..Worker::fresh(handlers, me.incarnation + 1)
    };
    listen(config, state, worker);
    Some(Ok(()))
}

pub(crate) fn pause(state: &mut State, worker: usize) -> Effect {
    if state.budget.pause == 0 || state.workers[worker].life != Life::Up {
        return None;
    }
    state.budget.pause -= 1;
    state.workers[worker].life = Life::Paused;
    Some(Ok(()))
}

/// Resumes a frozen worker, which notices that its lease may have expired. It does not rely on a renewal that it sent
/// before the freeze.
pub(crate) fn resume(state: &mut State, worker: usize) -> Effect {
    let me = &mut state.workers[worker];
    if me.life != Life::Paused {
        return None;
    }
    me.life = Life::Up;
    me.short = false;
    forget_renewal(me.out.as_mut().map(|out| &mut out.stmt));
    lapse(state, worker);
    Some(Ok(()))
}

pub(crate) fn forget_renewal(stmt: Option<&mut Stmt>) {
    match stmt {
        Some(Stmt::Turn(turn)) => turn.renew = false,
        Some(Stmt::InsertSession { fresh, .. } | Stmt::Sign { fresh, .. }) => *fresh = false,
        _ => {}
    }
}

/// Expires the lease of a session whose worker is dead or frozen.
pub(crate) fn expire(config: &Config, state: &mut State, owner: Owner) -> Effect {
    let row = state.row(owner).copied()?;
    if !may_expire(config, state, &row) {
        return None;
    }
    let seen = config.lacks(Mutant::TakeoverOfRenewed);
    let row = state.row_mut(owner)?;
    (row.expired, row.was_over) = (true, seen);
    if state.is_kept(owner) {
        forget_renewal(
            state.workers[worker_of(owner)]
                .out
                .as_mut()
                .map(|out| &mut out.stmt),
        );
    }
    for (_, stmt) in state.late.iter_mut().filter(|(who, _)| *who == owner) {
        forget_renewal(Some(stmt));
    }
    Some(Ok(()))
}

/// The server's clock jumps forward, so every lease appears expired by that clock until it is renewed.
pub(crate) fn set_clock(state: &mut State) -> Effect {
    state.budget.clock = state.budget.clock.checked_sub(1)?;
    for row in &mut state.sessions {
        row.looks_over = true;
    }
    Some(Ok(()))
}

/// Loses the response to a worker's statement. The statement may have run, may run later, or may never run.
pub(crate) fn lose(config: &Config, state: &mut State, worker: usize) -> Effect {
    let out = state.workers[worker].out?;
    if state.budget.lost == 0 || state.workers[worker].life != Life::Up {
        return None;
    }
    state.budget.lost -= 1;
    leave_running(state, worker, out.answer.is_none().then_some(out.stmt));
    state.workers[worker].out = None;
    lost_answer(config, state, worker, &out.stmt);
    Some(Ok(()))
}

/// Runs a statement that its worker has stopped waiting for. A concurrent `Turn` of the same session waits for it, and
/// then finds the session's row updated.
pub(crate) fn run_late(
    config: &Config,
    state: &mut State,
    place: usize,
    turn_waits: bool,
) -> Effect {
    let (owner, stmt) = state.late.remove(place);
    let number = |state: &State| state.row(owner).map(|row| row.turn);
    let before = number(state);
    if let Err(rule) = execute(config, state, owner, &stmt)? {
        return Some(Err(rule));
    }
    let moves = before != number(state);
    let next = state.workers[worker_of(owner)]
        .out
        .as_mut()
        .filter(|out| out.answer.is_none());
    match next.map(|out| &mut out.stmt) {
        Some(Stmt::Turn(turn)) if moves => {
            turn.moved |= turn_waits || turn.read.is_some();
            Some(Ok(()))
        }
        _ => (!turn_waits).then_some(Ok(())),
    }
}

/// The server ends a handler's transaction whose client is gone.
pub(crate) fn end_loose(state: &mut State, place: usize, commits: bool) -> Effect {
    if state.deliveries[place].tx != Tx::Loose {
        return None;
    }
    if commits {
        return Some(commit(state, place));
    }
    state.deliveries[place].tx = Tx::None;
    Some(Ok(()))
}

/// The server rolls back a takeover whose client disconnected before the commit.
pub(crate) fn end_takeover(state: &mut State, victim: Owner) -> Effect {
    if state.row(victim)?.lock != Lock::Loose {
        return None;
    }
    roll_back(state, victim);
    Some(Ok(()))
}

/// Makes an uncommitted or delayed delivery due.
pub(crate) fn becomes_due(config: &Config, state: &mut State, place: usize, from: Row) -> Effect {
    // Publishers of one key commit in the order of their sequences.
    let waits =
        bits(config.before(place)).any(|before| state.deliveries[before].row == Row::Hidden);
    if state.deliveries[place].row != from || (from == Row::Hidden && waits) {
        return None;
    }
    state.deliveries[place].row = Row::Due;
    Some(Ok(()))
}

/// `requeue`: makes a dead letter pending again.
pub(crate) fn requeue(state: &mut State, place: usize) -> Effect {
    if state.budget.requeue == 0 || state.deliveries[place].row != Row::Dead {
        return None;
    }
    state.budget.requeue -= 1;
    let delivery = &mut state.deliveries[place];
    (delivery.row, delivery.claims) = (Row::Due, delivery.claims + 1);
    state.requeued |= 1 << place;
    for row in &mut state.sessions {
        row.reach &= !(1 << place);
    }
    Some(Ok(()))
}

/// A worker releases a lane without being asked.
pub(crate) fn drain(
    config: &Config,
    state: &mut State,
    worker: usize,
    handler: usize,
    lane: usize,
) -> Effect {
    let me = &state.workers[worker];
    if state.budget.drain == 0 || !me.is_idle() || !me.open || me.mask[handler] & (1 << lane) == 0 {
        return None;
    }
    state.budget.drain -= 1;
    leave_lane(config, state, worker, handler, lane);
    Some(Ok(()))
}

/// Toggles whether long handler calls occupy all slots of a worker.
pub(crate) fn fill_or_free(state: &mut State, worker: usize) -> Effect {
    let me = &mut state.workers[worker];
    if me.life != Life::Up {
        return None;
    }
    if !me.full {
        state.budget.full = state.budget.full.checked_sub(1)?;
    }
    me.full = !me.full;
    Some(Ok(()))
}

/// Makes an attempt to take or release lanes fail, because their owners changed after the worker read them.
pub(crate) fn lose_race(state: &mut State, worker: usize) -> Effect {
    state.budget.race = state.budget.race.checked_sub(1)?;
    let out = state.workers[worker]
        .out
        .as_mut()
        .filter(|out| out.answer.is_none())?;
    match &mut out.stmt {
        Stmt::Take { counts: moved, .. } | Stmt::HandBack { lanes: moved, .. } => moved.fill(0),
        _ => return None,
    }
    Some(Ok(()))
}

/// Starts a worker's graceful shutdown.
pub(crate) fn stop(state: &mut State, worker: usize) -> Effect {
    let me = &mut state.workers[worker];
    if state.budget.leave == 0 || me.life != Life::Up || me.leaving_work || !me.open {
        return None;
    }
    state.budget.leave -= 1;
    me.leaving_work = true;
    Some(Ok(()))
}
