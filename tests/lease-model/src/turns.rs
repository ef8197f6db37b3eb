//! How a worker builds two statements and processes their responses. A *turn* completes deliveries, renews the lease
//! and claims. A *settlement* reschedules, dead-letters or releases deliveries.

use crate::config::{Config, bits};
use crate::database::picks;
use crate::invariants::TOLD;
use crate::mutant::Mutant;
use crate::state::{H, Hold, State, Tx};
use crate::statement::{Answer, Stmt, Turn};
use crate::work::{lose_session, send};

/// Builds the turn that a worker would send now. With `sweep`, the claim scans every key from its beginning.
pub(crate) fn compose(config: &Config, state: &State, worker: usize, sweep: bool) -> Turn {
    let me = &state.workers[worker];
    let done = me.holds(|hold| hold == Hold::Completed);
    let committed = me.holds(|hold| hold == Hold::Committed);
    let claiming = !me.leaving_work && !me.full && me.failures() == 0 && !me.doubted;
    // A shutdown ends runs early, and releases the deliveries after the last completion without starting them.
    let behind = |place: usize| config.chain(place) & me.holds(|hold| hold == Hold::Queued);
    let strict = bits(done).filter(|&place| me.leaving_work && !config.is_chained(place));
    let dropped = strict.fold(0, |set, place| set | behind(place));
    let ended = done | dropped;
    let running = me.in_hand() & !ended & !committed;
    let busy = bits(running).fold(0, |set, place| set | config.chain(place));
    let goes_on = if sweep {
        0
    } else {
        bits(done)
            .filter(|&place| config.chain(place) & running == 0)
            .fold(0, |s, p| s | 1 << p)
    };
    Turn {
        turn: me.turn + 1,
        no: me.no,
        running,
        done,
        claims: me.claims,
        dropped,
        record: !me.valid || (me.dirty && !config.lacks(Mutant::DirtyForgotten)) || dropped != 0,
        renew: !me.valid,
        lanes: if claiming { me.mask } else { [0; H] },
        busy,
        goes_on: if claiming { goes_on } else { 0 },
        marked: me.marked,
        read: None,
        moved: false,
        kept: 0,
    }
}

/// Whether the worker has a reason to send a turn.
pub(crate) fn is_due(config: &Config, state: &State, worker: usize) -> bool {
    let me = &state.workers[worker];
    if !me.open || me.unsure {
        return false;
    }
    let done = me.holds(|hold| hold == Hold::Completed);
    if me.failures() != 0 {
        // Report completions before failures, unless an earlier report of a failure or release got no response and must
        // be resent.
        let unanswered =
            me.failures() & me.repeated != 0 && !config.lacks(Mutant::TurnBeforeSettled);
        return me.doubted || (done != 0 && !unanswered);
    }
    let turn = compose(config, state, worker, false);
    let committed = me.holds(|hold| hold == Hold::Committed);
    done | committed != 0 || me.doubted || me.dirty || !me.valid || picks(config, state, &turn) != 0
}

pub(crate) fn send_turn(config: &Config, state: &mut State, worker: usize, sweep: bool) {
    let turn = compose(config, state, worker, sweep);
    let me = &mut state.workers[worker];
    for place in bits(me.holds(|hold| hold == Hold::Committed)) {
        forget(me, place);
    }
    // Until the response arrives, the row's in-flight list may differ from the worker's.
    me.dirty = true;
    send(state, worker, Stmt::Turn(turn));
}

fn forget(me: &mut crate::state::Worker, place: usize) {
    (me.held[place], me.claims[place]) = (Hold::Free, 0);
    me.repeated &= !(1 << place);
}

/// Resends a turn with the next statement number. The turn reads the deliveries again.
fn send_again(state: &mut State, worker: usize, turn: &Turn, kept: u8) {
    let number = state.workers[worker].turn + 1;
    let turn = Turn {
        turn: number,
        record: true,
        read: None,
        moved: false,
        kept,
        ..*turn
    };
    send(state, worker, Stmt::Turn(turn));
}

pub(crate) fn turned(
    config: &Config,
    state: &mut State,
    worker: usize,
    turn: &Turn,
    answer: &Answer,
) -> Result<(), &'static str> {
    let (done, gone, picks, claims) = match answer {
        Answer::Turned {
            done,
            gone,
            picks,
            claims,
        } => (done | turn.kept, gone, picks, claims),
        Answer::Moved { done } => {
            let kept = if config.lacks(Mutant::MovedForgetsDone) {
                0
            } else {
                done | turn.kept
            };
            send_again(state, worker, turn, kept);
            return Ok(());
        }
        _ => {
            lose_session(config, state, worker);
            return Ok(());
        }
    };
    let me = &mut state.workers[worker];
    if gone & !done & !me.repeated != 0 {
        return Err(TOLD);
    }
    (me.dirty, me.doubted) = (false, false);
    if turn.renew {
        me.valid = true;
    }
    let mut picks = *picks;
    for place in bits(turn.done) {
        let missed = (done | gone) & (1 << place) == 0;
        forget(me, place);
        if missed {
            // The completion did not apply, so the key is still blocked. Release its newly claimed deliveries.
            me.dirty |= picks & config.chain(place) != 0;
            picks &= !config.chain(place);
        }
    }
    for place in bits(turn.dropped) {
        forget(me, place);
    }
    for place in bits(picks) {
        (me.held[place], me.claims[place]) = (Hold::Queued, claims[place]);
        if config.key_marks && picks & config.before(place) == 0 {
            me.marked = me.marked & !config.chain(place) | config.before(place);
        }
    }
    Ok(())
}

/// Whether the worker must send its failed attempts to the store now: no completion is waiting, or an earlier try got
/// no response.
pub(crate) fn must_settle(state: &State, worker: usize) -> bool {
    let me = &state.workers[worker];
    let done = me.holds(|hold| hold == Hold::Completed);
    me.open && me.failures() != 0 && !me.doubted && (done == 0 || me.failures() & me.repeated != 0)
}

pub(crate) fn send_settlement(config: &Config, state: &mut State, worker: usize) {
    let me = &mut state.workers[worker];
    let waits = me.holds(|hold| hold == Hold::Completed) != 0;
    let ending = if waits {
        me.failures() & me.repeated
    } else {
        me.failures()
    };
    let (rescheduled, dead_lettered) = (
        me.holds(|hold| hold == Hold::Failed),
        me.holds(|hold| hold == Hold::Fatal),
    );
    let released = me.holds(|hold| hold == Hold::Unstarted);
    let stmt = Stmt::Settle {
        turn: me.turn + 1,
        running: me.in_hand() & !ending,
        rescheduled: rescheduled & ending,
        dead_lettered: dead_lettered & ending,
        released: released & ending,
        claims: me.claims,
    };
    me.dirty = !config.lacks(Mutant::DirtyForgotten);
    send(state, worker, stmt);
}

pub(crate) fn settled(
    config: &Config,
    state: &mut State,
    worker: usize,
    stmt: &Stmt,
    answer: &Answer,
) {
    let (
        Answer::Settled { applied },
        Stmt::Settle {
            rescheduled,
            dead_lettered,
            released,
            ..
        },
    ) = (answer, stmt)
    else {
        return lose_session(config, state, worker);
    };
    let me = &mut state.workers[worker];
    me.dirty = false;
    for place in bits(rescheduled | dead_lettered | released) {
        // An earlier try, whose response was lost, may have stored this delivery's outcome. The next turn finds out.
        me.doubted |= me.repeated & !applied & (1 << place) != 0;
        forget(me, place);
    }
}

/// Updates a worker after the response to its last statement was lost.
pub(crate) fn lost_answer(config: &Config, state: &mut State, worker: usize, stmt: &Stmt) {
    let me = &mut state.workers[worker];
    me.plan = None;
    match stmt {
        // The next try uses a new owner id.
        Stmt::InsertSession { .. } => me.incarnation += u8::from(!config.lacks(Mutant::SameOwner)),
        Stmt::Sign { .. } | Stmt::Rename { .. } => me.refused = true,
        Stmt::Shares | Stmt::Take { .. } | Stmt::HandBack { .. } | Stmt::TouchSession { .. } => {
            me.unsure = true
        }
        Stmt::Turn(turn) => me.repeated |= turn.done,
        Stmt::Settle {
            rescheduled,
            dead_lettered,
            released,
            ..
        } => me.repeated |= rescheduled | dead_lettered | released,
        Stmt::Close { .. } => leave(state, worker),
    }
}

/// Ends a worker after its graceful shutdown. The server may still commit or roll back its handlers' open transactions.
pub(crate) fn leave(state: &mut State, worker: usize) {
    for place in bits(state.workers[worker].in_hand()) {
        if state.deliveries[place].tx == Tx::Open && state.workers[worker].held[place] == Hold::InTx
        {
            state.deliveries[place].tx = Tx::Loose;
        }
    }
    let me = &state.workers[worker];
    let (handlers, incarnation, signs) = (me.handlers, me.incarnation, me.signs);
    crate::liveness_lock::fall_silent(state, worker);
    state.workers[worker] = crate::state::Worker::fresh(handlers, incarnation);
    (state.workers[worker].life, state.workers[worker].signs) = (crate::state::Life::Down, signs);
}
