//! A state as text, for the end of a trace.

use std::fmt;

use crate::state::{Hold, Life, Row, Session, State, Tx, Worker};

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "     rows:")?;
        for (place, delivery) in self.deliveries.iter().enumerate() {
            let mut workers = self.workers.iter();
            if delivery.row == Row::Done && workers.all(|worker| worker.held[place] == Hold::Free) {
                continue;
            }
            let (number, row, claims) = (place + 1, delivery.row, delivery.claims);
            write!(f, " d{number} {row:?} claims {claims}")?;
            write!(f, "{};", word(" in a transaction", delivery.tx != Tx::None))?;
        }
        write!(f, "\n     lanes: {:?}", self.owners)?;
        for row in &self.sessions {
            write!(f, "\n     session {row}")?;
        }
        for (place, worker) in self.workers.iter().enumerate() {
            if worker.life != Life::Gone {
                write!(f, "\n     W{}.{worker}", place + 1)?;
            }
        }
        for (owner, stmt) in &self.late {
            write!(f, "\n     late of {}: {}", Owner(*owner), stmt.name())?;
        }
        Ok(())
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} no {} turn {}", Owner(self.owner), self.no, self.turn)?;
        write!(f, " in flight {:?}", Set(self.in_flight))?;
        write!(f, " lock {:?}{}", self.lock, word(" expired", self.expired))
    }
}

impl fmt::Display for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.incarnation, self.life)?;
        write!(f, "{}", word(" valid", self.valid))?;
        write!(f, "{}", word(" past its deadline", !self.valid))?;
        write!(f, " lanes {:?} leaving {:?}", self.mask, self.leaving)?;
        write!(f, "{}", word(" unsure", self.unsure))?;
        write!(f, "{}", word(" dirty", self.dirty))?;
        for (place, hold) in self.held.iter().enumerate() {
            if *hold != Hold::Free {
                let claims = self.claims[place];
                write!(f, " d{} {hold:?} by claims {claims}", place + 1)?;
            }
        }
        if self.orphans != 0 {
            write!(f, " orphans {:?}", Set(self.orphans))?;
        }
        if let Some(out) = &self.out {
            write!(f, " on its way: {}", out.stmt.name())?;
        }
        Ok(())
    }
}

/// Returns `word` if the condition holds, and otherwise an empty string.
fn word(word: &str, holds: bool) -> &str {
    if holds { word } else { "" }
}

/// Displays a session's owner as its worker and incarnation.
struct Owner(u8);

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "W{}.{}", (self.0 - 1) / 32 + 1, (self.0 - 1) % 32)
    }
}

struct Set(u8);

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(crate::config::bits(self.0).map(|place| place + 1))
            .finish()
    }
}
