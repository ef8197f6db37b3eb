//! A takeover in two steps: locking the expired session's row, and then everything else up to the commit or rollback.
//!
//! Other statements can run between the two steps, unless they need the lock on the session's row. The takeover reads
//! the session's deliveries and lanes only after it has taken that lock.

use crate::config::{Config, bits};
use crate::database::free_lanes;
use crate::invariants::{COUNTED_AFTER, COUNTED_FOLLOWER, COUNTED_TWICE, NOT_COUNTED, NOT_FENCED};
use crate::mutant::Mutant;
use crate::state::{H, Lanes, Lock, Owner, Ran, Session, State, Tx};

/// Whether a takeover considers this session's lease expired.
pub(crate) fn is_over(config: &Config, row: &Session) -> bool {
    row.expired
        || (row.looks_over && config.lacks(Mutant::LeaseByServersClock))
        || (row.was_over && config.lacks(Mutant::TakeoverOfRenewed))
}

/// Locks the row of the first expired session that is not already locked.
pub(crate) fn lock_ended(config: &Config, state: &mut State, worker: usize) -> bool {
    let me = state.owner(worker);
    let has_lanes = |row: &Session| {
        state.lanes_of(row.no) != [0; H] || !config.lacks(Mutant::TakeoverNeedsLanes)
    };
    let fits = |row: &&Session| {
        is_over(config, row) && row.lock == Lock::None && row.owner != me && has_lanes(row)
    };
    let Some(owner) = state.sessions.iter().find(fits).map(|row| row.owner) else {
        return false;
    };
    let locker = u8::try_from(worker).unwrap_or(u8::MAX);
    if let Some(row) = state.row_mut(owner) {
        row.lock = Lock::Worker(locker);
        row.read = if config.lacks(Mutant::TakeoverReadsBeforeLock) {
            row.in_flight
        } else {
            0
        };
    }
    true
}

/// The session that a worker is taking over.
pub(crate) fn victim(state: &State, worker: usize) -> Option<Owner> {
    let mine = |row: &&Session| row.lock == Lock::Worker(u8::try_from(worker).unwrap_or(u8::MAX));
    state.sessions.iter().find(mine).map(|row| row.owner)
}

/// Rolls back a takeover, after `ROLLBACK` or the loss of its connection.
pub(crate) fn roll_back(state: &mut State, victim: Owner) {
    if let Some(row) = state.row_mut(victim) {
        (row.lock, row.read) = (Lock::None, 0);
    }
}

struct Freed {
    held: u8,
    counted: u8,
}

/// Finishes a takeover: releases the dead session's deliveries and lanes, deletes its row and commits. Rolls back if a
/// delivery is locked.
pub(crate) fn free(
    config: &Config,
    state: &mut State,
    victim: Owner,
    known: u8,
) -> Result<(), &'static str> {
    let Some(row) = state.row(victim).copied() else {
        return Ok(());
    };
    let lanes = state.lanes_of(row.no);
    let all_but = |mutant: Mutant| if config.lacks(mutant) { known } else { u8::MAX };
    let fenced = all_but(Mutant::TakeoverPartial) & all_but(Mutant::TakeoverFencesKnown);
    let mut held = held(config, state, &row, &lanes, fenced);
    let locked = bits(held)
        .filter(|&place| state.deliveries[place].tx != Tx::None)
        .fold(0_u8, |set, place| set | 1 << place);
    if locked != 0 {
        if !config.lacks(Mutant::TakeoverPastLocks) {
            roll_back(state, victim);
            return Ok(());
        }
        held &= !locked;
    }
    let heads = bits(held).filter(|&place| {
        config.before(place) & held == 0 || config.lacks(Mutant::TakeoverCountsAll)
    });
    let counted = heads
        .filter(|_| !config.lacks(Mutant::TakeoverWithoutCount))
        .fold(0, |set, place| set | 1 << place);
    let freed = Freed { held, counted };
    check(config, state, victim, &freed)?;
    for place in bits(held) {
        let delivery = &mut state.deliveries[place];
        if !config.lacks(Mutant::TakeoverWithoutBump) {
            delivery.claims += 1;
        }
        (delivery.holder, delivery.ran) = (0, Ran::Not);
    }
    for delivery in state
        .deliveries
        .iter_mut()
        .filter(|delivery| delivery.holder == victim)
    {
        (delivery.holder, delivery.ran) = (0, Ran::Not);
    }
    if !config.lacks(Mutant::TakeoverLeavesBytes) {
        free_lanes(state, row.no, all_but(Mutant::TakeoverPartial));
    }
    if config.lacks(Mutant::TakeoverKeepsRow) {
        roll_back(state, victim);
        if let Some(row) = state.row_mut(victim) {
            row.in_flight = 0;
        }
    } else {
        state.sessions.retain(|other| other.owner != victim);
    }
    Ok(())
}

/// `lock_held`: the deliveries that the session lists as in flight, that are in its lanes, and that were due when it
/// last wrote the list.
pub(crate) fn held(config: &Config, state: &State, row: &Session, lanes: &Lanes, known: u8) -> u8 {
    let fits = |place: &usize| {
        let delivery = &config.deliveries[*place];
        let owned = lanes[delivery.handler] & (1 << delivery.lane) != 0;
        state.deliveries[*place].is_live()
            && known & (1 << delivery.handler) != 0
            && (owned || config.lacks(Mutant::TakeoverBeyondLanes))
    };
    let listed = if config.lacks(Mutant::TakeoverReadsBeforeLock) {
        row.read
    } else {
        row.in_flight
    };
    bits(listed & row.reach)
        .filter(fits)
        .fold(0, |set, place| set | 1 << place)
}

fn check(
    config: &Config,
    state: &mut State,
    victim: Owner,
    freed: &Freed,
) -> Result<(), &'static str> {
    for place in bits(freed.counted) {
        let delivery = state.deliveries[place];
        if delivery.holder != victim {
            return Err(COUNTED_AFTER);
        }
        let waits = bits(config.before(place) & !state.requeued)
            .any(|before| state.deliveries[before].is_live());
        if delivery.ran == Ran::Not && waits {
            return Err(COUNTED_FOLLOWER);
        }
        let runs = |other: usize| {
            state.deliveries[other].holder == victim && state.deliveries[other].ran == Ran::Started
        };
        if delivery.ran == Ran::Succeeded && bits(config.chain(place)).any(runs) {
            if state.innocent & (1 << place) != 0 {
                return Err(COUNTED_TWICE);
            }
            state.innocent |= 1 << place;
        }
    }
    for (place, delivery) in state.deliveries.iter().enumerate() {
        if delivery.holder != victim || delivery.ran != Ran::Started {
            continue;
        }
        if freed.held & (1 << place) == 0 {
            return Err(NOT_FENCED);
        }
        if freed.counted & (1 << place | config.before(place)) == 0 {
            return Err(NOT_COUNTED);
        }
    }
    Ok(())
}
