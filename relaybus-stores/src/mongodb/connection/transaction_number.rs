//! Reads the number of a session's latest transaction, which the driver reveals only in the session's `Debug` output.
//!
//! The number distinguishes a transaction that the store began from one that application code began after ending it. If
//! a driver version changes that output, the number is `None`, and the store contract's test of transactions that ended
//! early fails.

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
