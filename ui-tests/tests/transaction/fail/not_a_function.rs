//! Compile error for `#[transaction]`: items that are not functions with a body.

use relaybus::transaction;

#[transaction]
struct Place;

#[transaction]
impl Place {}

trait Places {
    #[transaction]
    async fn place(&self, tx: &mut u8) -> relaybus::Result;
}

fn main() {}
