//! Enumerates the steps that are possible from a state.

use std::fmt;

use super::config::Config;
use super::server::World;
use super::state::{Lease, Life, SESSIONS, State, WORKERS};
use super::worker::{Acting, Fate};
use crate::explore::{Model, Next, Report, explore};

/// A worker's step: its description, the letter of the fault that it uses up (if any), and the function that applies
/// it.
type OfWorker = (
    &'static str,
    Option<char>,
    fn(&mut Acting<'_, '_>, usize) -> Option<()>,
);
type OfServer = (
    &'static str,
    Option<char>,
    fn(&mut World<'_>, usize) -> Option<()>,
);

/// A step is tried once per delivery if its description contains `#`, which stands for the delivery's number.
const OF_WORKERS: [OfWorker; 10] = [
    ("reads the run of #", None, |me, head| me.read(head)),
    ("starts #", None, |me, it| me.start(it)),
    ("succeeds with #", None, |me, it| me.succeed(it)),
    ("fails with #", Some('f'), |me, it| me.fail(it)),
    ("inspects #", None, |me, it| me.inspect(it)),
    ("ends its orphan #", None, |me, it| me.end_orphan(it)),
    ("wants to hand back the pair of #", Some('h'), |me, it| {
        me.decide_to_hand_back(it)
    }),
    ("stands still", Some('p'), |me, _| {
        me.age(Lease::Running, Lease::OverByAFastClock)
    }),
    ("passes its deadline", None, |me, _| {
        me.age(Lease::OverByAFastClock, Lease::Over)
    }),
    ("crashes", Some('c'), |me, _| me.crash()),
];

/// Steps that send a command. Such a step counts as a fault only if the response is lost.
const COMMANDS: [OfWorker; 6] = [
    ("takes the pair of #", Some('l'), |me, it| me.take(it)),
    ("records and renews", Some('l'), |me, _| me.record()),
    ("hands back", Some('l'), |me, _| me.hand_back()),
    ("completes #", Some('l'), |me, it| me.complete(it)),
    ("settles #", Some('l'), |me, it| me.settle(it)),
    ("commits #", Some('l'), |me, it| me.commit(it)),
];

const OF_SERVER: [OfServer; 8] = [
    ("the transaction of # is killed", Some('k'), |world, it| {
        world.kill(it)
    }),
    ("# is published", None, |world, it| world.publish(it)),
    ("# reaches a majority", None, |world, it| {
        world.decide_publish(it, Life::Pending)
    }),
    ("# is rolled back", Some('r'), |world, it| {
        world.decide_publish(it, Life::Unpublished)
    }),
    ("# becomes due", None, |world, it| world.become_due(it)),
    ("the transaction of # is aborted", None, |world, it| {
        world.abort(it)
    }),
    ("the commit of # arrives", None, |world, it| {
        world.commit_late(it)
    }),
    (LATE, None, |world, _| world.arrive_late()),
];

/// A late command may never arrive, so progress must not depend on this step.
const LATE: &str = "the late command arrives";

struct Step {
    words: &'static str,
    number: usize,
    by: Option<(usize, Fate)>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.words.replace('#', &self.number.to_string());
        match self.by {
            None => write!(f, "{words}"),
            Some((worker, Fate::Answered)) => write!(f, "worker {worker} {words}"),
            Some((worker, fate)) => write!(f, "worker {worker} {words}: {fate:?}"),
        }
    }
}

impl Config {
    /// Searches at most `limit` states.
    #[must_use]
    pub fn search(&self, limit: usize) -> Report {
        explore(
            &Protocol(self),
            format!("mongodb: {}, {}", self.work, self.troubles),
            limit,
        )
    }
}

struct Protocol<'a>(&'a Config);

impl Model for Protocol<'_> {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State::start(self.0)
    }

    fn has_ended(&self, state: &State) -> bool {
        state
            .deliveries
            .iter()
            .all(|delivery| delivery.life == Life::Completed)
    }

    fn successors(&self, state: &State, found: &mut Vec<Next<Step, State>>) {
        let config = self.0;
        let mut attempt =
            |step: Step, trouble: Option<char>, act: &dyn Fn(&mut World<'_>) -> Option<()>| {
                let mut world = World {
                    config,
                    state: *state,
                    broken: None,
                };
                if trouble.is_none_or(|trouble| world.state.spend(trouble).is_some())
                    && act(&mut world).is_some()
                {
                    found.push(Next {
                        helpful: trouble.is_none() && step.words != LATE,
                        step,
                        state: world.state,
                        broken: world.broken,
                    });
                }
            };
        let numbers = |words: &str| {
            if words.contains('#') {
                config.deliveries()
            } else {
                0..1
            }
        };
        let mut of_workers = |(words, trouble, act): OfWorker, fate| {
            for number in numbers(words) {
                for worker in 0..WORKERS {
                    let by = Some((worker, fate));
                    attempt(Step { words, number, by }, trouble, &|world| {
                        act(
                            &mut Acting {
                                world,
                                worker,
                                fate,
                            },
                            number,
                        )
                    });
                }
            }
        };
        for step in OF_WORKERS {
            of_workers(step, Fate::Answered);
        }
        for command @ (words, _, act) in COMMANDS {
            of_workers((words, None, act), Fate::Answered);
            for fate in [Fate::AnswerLost, Fate::Late, Fate::HalfWay] {
                of_workers(command, fate);
            }
        }
        let by = None;
        for (words, trouble, act) in OF_SERVER {
            for number in numbers(words) {
                attempt(Step { words, number, by }, trouble, &|world| {
                    act(world, number)
                });
            }
        }
        for number in 0..SESSIONS {
            let words = "session # is taken over";
            attempt(Step { words, number, by }, None, &|world| {
                world.take_over(number)
            });
            let words = "session # is taken over early";
            attempt(Step { words, number, by }, Some('s'), &|world| {
                world.take_over_early(number)
            });
        }
    }
}
