//! Plans the claim of a dispatch cycle, and learns from the store's response.

use std::sync::Arc;
use std::time::Duration;

use super::Claims;
use crate::clock::Timestamp;
use crate::dispatch::claim_timer::Aim;
use crate::dispatch::completions::Completions;
use crate::dispatch::failures::Failures;
use crate::dispatch::idle_check::Remaining;
use crate::dispatch::in_flight::bytes_of;
use crate::dispatch::planner::{Capacity, Plan, Planner, Shares};
use crate::dispatch::runs::Runs;
use crate::event::HandlerId;
use crate::store::subscriptions::Subscription;
use crate::store::{HandlerSlots, Turn, TurnRequest};

/// What a dispatch cycle requested, and when it was sent.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) aim: Aim,
    pub(crate) at: Duration,
    pub(crate) now: Timestamp,
    pub(crate) sweeps: bool,
    pub(crate) renews: bool,
}

impl Claims {
    /// Forgets what the claims of the previous session have shown.
    pub(crate) fn reset_planner(&mut self) {
        let (assignment, options) = (&self.cx.assignment, self.cx.options());
        let specs = assignment.handlers.iter().map(|(spec, _)| spec);
        let planned = specs.clone().map(|spec| {
            let batch: Option<usize> = spec.batch.as_ref().map(|batch| batch.size);
            let size: Option<usize> = batch.or(spec.claims_ahead().then_some(1));
            (spec.id.clone(), spec.is_scheduled(), size)
        });
        self.planner = Planner::new(planned, self.cx.board.paused.clone());
        // A manual run keeps the due order, because it ends only when every handler is done.
        if !self.cx.assignment.is_manual && specs.len() > 1 {
            let capabilities = self.cx.engine.store.backend().capabilities();
            let connections = capabilities.handler_transactions;
            self.planner.shares = Shares::new(
                specs.map(|spec| spec.transactional),
                options.concurrency,
                (connections.unwrap_or(usize::MAX) / (assignment.siblings + 1)).max(1),
                options.poll_interval,
            );
        }
    }

    /// Determines which work is due now. `renew_at` is when the lease must be renewed.
    pub(crate) fn sent(&self, aim: Aim, renew_at: Duration) -> Sent {
        let options = self.cx.options();
        let at = self.cx.monotonic();
        // A claim also makes a renewal that would be due before the next poll, so an idle bus makes one store call per
        // poll interval.
        let ahead = match aim {
            Aim::Claim => options.poll_interval.min(options.lease / 6),
            Aim::Settle => Duration::ZERO,
        };
        Sent {
            aim,
            at,
            now: self.cx.engine.time.now(),
            // Sweep once per poll interval even under load, so that dead sessions are found promptly.
            sweeps: at >= self.sweep_at,
            renews: at >= renew_at || at + ahead > renew_at,
        }
    }

    /// Plans the claim, and leaves its handlers in `claimable`.
    pub(crate) fn plan(
        &mut self,
        sent: &Sent,
        runs: &mut Runs,
        completions: &Completions,
        claimable: &mut Vec<HandlerSlots>,
    ) -> Plan {
        claimable.clear();
        self.offers.clear();
        let claims = sent.aim == Aim::Claim;
        if !claims && !sent.sweeps {
            return Plan::default();
        }
        let mut taken: usize = runs.waiting_bytes();
        if claims {
            // Read before the claim: a hold that ends meanwhile may have added a delivery ahead of a claimed one.
            let held: Arc<[Subscription]> = self.cx.engine.subscribers.held();
            runs.notice_hanging(sent.at);
            let ending = completions.ending_runs();
            runs.in_flight.freed(ending, &mut self.freed);
            runs.in_flight.offers(&self.freed, &mut self.offers);
            let poll = self.cx.options().poll_interval;
            for (offer, (spec, _)) in self.offers.iter_mut().zip(&self.cx.assignment.handlers) {
                // Without lanes, this worker would claim the retry again before a busy worker finds it.
                let waits = !self.has_lanes && spec.health.has_just_left(poll, sent.at)
                    || spec.transactional && sent.at < self.transactions.until();
                if waits && !runs.poison.is_searching() {
                    (offer.slots, offer.limit) = (0, offer.used);
                    self.idle.note(Remaining::Unseen, true);
                }
                if held.iter().any(|one| one.handler == spec.id) {
                    (offer.slots, offer.limit) = (0, offer.used);
                }
            }
            taken = taken.saturating_add(runs.in_flight.bytes_after(&self.freed));
            // At the limit of bytes, the planner leaves out a running handler itself, and notes that it must claim later.
            let has_bytes: bool = taken < self.cx.options().bytes_in_flight;
            for handler in runs.filling.handlers().filter(|_| has_bytes) {
                let offer = &mut self.offers[handler];
                (offer.slots, offer.limit) = (0, offer.used);
            }
        }
        let mut rate = runs.budget.as_ref().map(|one| one.allowance(sent.at));
        let gathered = runs.budget.as_ref().and_then(|one| one.gathered.as_ref());
        if let (Some(rate), Some(gathered)) = (&mut rate, gathered) {
            rate.gathered = gathered.deliveries();
            // The call stays allowed even if a quick claim has shortened the lead.
            rate.calls = rate.calls.max(usize::from(rate.gathered > 0));
            taken = taken.saturating_add(gathered.runs.iter().map(bytes_of).sum());
            for offer in &mut self.offers {
                offer.used += usize::from(!gathered.runs.is_empty());
            }
        }
        let options = self.cx.options();
        let capacity = Capacity {
            slots: runs.free_with_turn(completions),
            bytes: options.bytes_in_flight.saturating_sub(taken),
            claim_limit: options.claim_limit(),
            run_length: options.run_length,
            claims_ahead: !self.cx.assignment.is_manual,
            rate,
            suspect: runs.poison.sought(),
            sweeps: sent.sweeps,
            now: sent.now,
            monotonic: sent.at,
        };
        let mut limits = self.cx.board.rate_limits.lock();
        if sent.sweeps {
            limits.forget_expired(sent.now);
        }
        let plan = (self.planner).plan(&capacity, &mut self.offers, &limits, claimable);
        if claims {
            runs.in_flight.claim_planned(&self.offers, &plan);
        }
        plan
    }

    /// Whether the latest claim may have left due deliveries.
    pub(crate) fn expects_more(&self) -> bool {
        self.timer.expects_more()
    }

    /// Records that a dispatch cycle was not sent, because it had nothing to ask for.
    pub(crate) fn skipped(&mut self, sent: &Sent) {
        self.timer.claimed(sent.at, false);
    }

    /// Takes the rate limits from the store's response, and passes the response to the planner and the idle check.
    pub(crate) fn learn(
        &mut self,
        request: &TurnRequest<'_>,
        turn: &mut Turn,
        sent: &Sent,
        runs: &Runs,
        failures: &Failures,
    ) {
        self.idle
            .note(Remaining::WithOthers, turn.has_unverified_peers);
        self.idle.note(Remaining::Unseen, turn.has_unseen_lanes);
        let mut limits = self.cx.board.rate_limits.lock();
        // A wrapper may hide the scheduling of its store, which then does not get this bus's limits.
        let stored = turn.rate_limits.take();
        if let Some(stored) = stored.filter(|_| self.cx.stores_rate_limits) {
            *limits = stored.iter().chain(failures.rate_limits()).collect();
            limits.forget_expired(request.now);
        }
        let is_running = |handler: &HandlerId| runs.in_flight.is_running(handler);
        self.planner.learn(request, turn, &limits, is_running);
        drop(limits);
        if let Some(claim) = &request.claim {
            (self.planner.shares).claimed(&self.offers, claim, turn, sent.at);
        }
    }

    /// Times the next claim and sweep by a response that arrived at `now`. Its completions must be applied first, because
    /// the claim covered their slots too.
    pub(crate) fn answered(&mut self, sent: &Sent, now: Duration, turn: &Turn, runs: &mut Runs) {
        if sent.sweeps {
            // A sweep takes over one session. Sweep again immediately, in case several workers died together.
            let poll_interval = self.cx.options().poll_interval;
            self.sweep_at = if turn.taken_over > 0 {
                sent.at
            } else {
                sent.at + poll_interval
            };
        }
        if let Some(wait) = turn.look_again {
            self.sweep_at = self.sweep_at.min(now + wait);
        }
        self.has_lanes |= turn.lanes > 0;
        if sent.aim == Aim::Claim {
            // A full session has more due deliveries, but cannot claim them until a run ends, and that end triggers the
            // next claim.
            self.timer.claimed(sent.at, turn.more);
            self.timer.answered(sent.at, now);
            if let Some(budget) = &mut runs.budget {
                budget.claim_took(now.saturating_sub(sent.at));
            }
        }
        let is_set = turn
            .store_time
            .is_some_and(|told| self.cx.engine.time.estimate.learn(sent.at, told, now));
        if turn.taken_over > 0 || is_set {
            // What is due by the store's new time does not wait for another poll.
            self.timer.wake();
            self.planner.rewind(None);
            self.idle.changed();
        }
        if turn.wakes_by_name && !turn.more && !turn.full {
            for handler in &turn.caught_up {
                runs.in_flight.set_caught_up(handler, true);
            }
        }
    }

    /// Records that the runs of a claim, which returned at `now`, have started. `more` says whether more deliveries may be due.
    pub(crate) fn claim_ended(&mut self, sent: &Sent, now: Duration, more: bool, runs: &mut Runs) {
        runs.in_flight.claim_ended(more);
        let slots = |handler: usize| runs.in_flight.used_by(handler);
        self.planner.shares.refilled(slots, sent.at, now);
        if let Some(round) = &mut self.round {
            round.has_more = more;
        }
    }
}
