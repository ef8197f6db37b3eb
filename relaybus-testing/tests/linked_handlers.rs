//! Crates whose handlers the linker dropped are named, with the line that links them.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

/// This program links no crate of that example, which has consumers in two of them.
#[test]
fn crates_that_nothing_names_are_told() {
    // On Windows, `canonicalize` would add a prefix that Cargo's paths lack.
    let package = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let example = package.with_file_name("examples").join("two-services");
    let told = std::panic::catch_unwind(|| {
        relaybus_testing::check_linked_handlers(example.to_str().unwrap())
    })
    .unwrap_err();
    let told = told.downcast_ref::<String>().unwrap();
    let expected = "Add this where you build the bus:\nuse orders as _;\nuse shipping as _;";
    assert!(told.ends_with(expected), "{told}");
}

relaybus_testing::linked_handlers!();
