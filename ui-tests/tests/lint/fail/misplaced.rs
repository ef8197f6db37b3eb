//! Compile error for the transaction lint: `#[lint_transactions]` on an unsupported item, or with arguments.

use relaybus::lint_transactions;

#[lint_transactions(strict)]
struct Orders;

fn main() {}
