//! Reads the number and state of a `ClientSession`'s latest transaction, which MongoDB's driver reveals only in its `Debug`
//! output.
//!
//! The store uses the number to detect that application code has ended the store's transaction and begun another. If a
//! driver version changes that output, the number is `None`, which a test in the store contract suite catches.

use std::fmt::{self, Write};

use mongodb::ClientSession;

pub(super) fn transaction_number(session: &ClientSession) -> Option<u64> {
    let mut reader = Reader {
        has_seen_name: false,
        number: None,
    };
    // `Reader` picks `txn_number` out of the `Debug` output, then returns an error on purpose. That stops the
    // formatting before it reaches the much longer description of the client.
    let _stopped: fmt::Result = write!(reader, "{session:?}");
    reader.number
}

struct Reader {
    has_seen_name: bool,
    number: Option<u64>,
}

impl Write for Reader {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        if self.has_seen_name
            && let Ok(number) = piece.parse()
        {
            self.number = Some(number);
            return Err(fmt::Error);
        }
        self.has_seen_name |= piece == "txn_number";
        Ok(())
    }
}

/// Whether the session's transaction has sent no command yet. This formats the whole client, so keep it off hot paths.
/// If a driver version changes its output, the result is `false`, which is safe.
pub(super) fn is_starting(session: &ClientSession) -> bool {
    format!("{session:?}")
        .rsplit_once("transaction: Transaction { state: ")
        .is_some_and(|(_, state)| state.starts_with("Starting"))
}
