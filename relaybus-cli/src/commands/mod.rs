//! The commands that check source code: `catalog` and `lint`.

pub(crate) mod catalog;
pub(crate) mod lint;
mod packages;
