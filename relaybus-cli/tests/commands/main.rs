//! The commands that need no store.

mod catalog;
mod lint;
