//! An empty crate, whose manifest gives the quickstart the features that plain `cargo test` enables.
//!
//! If `cargo test` compiles a library again after `cargo run -p quickstart`, add the feature that differs to that manifest.
