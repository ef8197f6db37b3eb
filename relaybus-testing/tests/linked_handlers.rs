//! `check_linked_handlers` reports crates whose handlers the linker dropped, with the `use` line
//! that links them.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

/// Two crates of the `two-services` example have handlers, and this test program links neither.
#[test]
fn unlinked_crates_with_handlers_are_reported() {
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

const HANDLER: &str = "#[framework::consumer(Placed)] async fn ship(_: Placed) {}";

/// Test crates as (name, whether it has a handler, contents of `lib.rs`). `HANDLER` is a placeholder for a
/// handler. Each crate also has a handler in the files `src/inner/mod.rs` and `src/outer/nested.rs`.
const LIBRARIES: &[(&str, bool, &str)] = &[
    ("reexport", true, "HANDLER"),
    ("below_tests", true, "#[cfg(test)]\nmod tests;\nHANDLER"),
    (
        "alias",
        true,
        "use bus::{consumer as on}; #[on(A)] async fn a() {}",
    ),
    (
        "method",
        true,
        "#[consumers] impl A { #[consumer(B)] async fn b(&self) {} }",
    ),
    (
        "of_catalog",
        true,
        "#[::bus::consumers(B)] impl BHandlers for A {}",
    ),
    ("in_file", true, "mod inner;"),
    ("in_nested_file", true, "mod outer { mod nested; }"),
    ("by_path", true, "#[path = \"outer/nested.rs\"] mod other;"),
    ("in_function", true, "fn setup() { HANDLER }"),
    (
        "in_macro",
        true,
        "macro_rules! a { () => { HANDLER } } a!();",
    ),
    ("not_test", true, "#[cfg(not(test))] HANDLER"),
    (
        "enabled",
        true,
        "#[cfg(any(test, feature = \"implied\"))] HANDLER",
    ),
    ("forwarded", true, "#[cfg(feature = \"extra\")] HANDLER"),
    ("disabled", false, "#[cfg(feature = \"extra\")] HANDLER"),
    ("undeclared_files", false, ""),
    ("test_file", false, "#[cfg(test)] mod inner;"),
    (
        "test_module",
        false,
        "#[cfg(all(unix, test))] mod tests { HANDLER }",
    ),
    (
        "test_function",
        false,
        "#[tokio::test] async fn a() { HANDLER }",
    ),
    (
        "test_method",
        false,
        "#[consumers] impl A { #[cfg(test)] #[consumer(B)] async fn b(&self) {} }",
    ),
    (
        "exported_macro",
        false,
        "#[macro_export] macro_rules! a { () => { HANDLER } }",
    ),
    (
        "text",
        false,
        "/*\nHANDLER\n*/ const A: &str = \"\nHANDLER\";",
    ),
];

#[test]
fn the_check_for_unlinked_handlers_considers_only_code_that_is_compiled() {
    let root = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("linked-handlers");
    let _ = std::fs::remove_dir_all(&root);
    let write = |path: &str, text: &str| {
        let path = root.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let package =
        |name: &str| format!("[package]\nname = '{name}'\nedition = '2024'\n[features]\n");
    let mut manifest =
        package("app") + "default = ['forwarded/extra']\n[workspace]\n[dependencies]\n";
    for (name, _, source) in LIBRARIES {
        manifest += &format!("{name} = {{ path = '{name}' }}\n");
        let features = "default = ['implied']\nimplied = []\nextra = []\n";
        write(&format!("{name}/Cargo.toml"), &(package(name) + features));
        write(
            &format!("{name}/src/lib.rs"),
            &source.replace("HANDLER", HANDLER),
        );
        write(&format!("{name}/src/inner/mod.rs"), HANDLER);
        write(&format!("{name}/src/outer/nested.rs"), HANDLER);
    }
    write("Cargo.toml", &manifest);
    write("src/lib.rs", HANDLER);

    let check = || relaybus_testing::check_linked_handlers(root.to_str().unwrap());
    let panic = std::panic::catch_unwind(check).unwrap_err();
    let reported: Vec<&str> = panic
        .downcast_ref::<String>()
        .unwrap()
        .lines()
        .skip(1)
        .collect();
    let mut expected: Vec<String> = LIBRARIES
        .iter()
        .filter(|(_, has_handler, _)| *has_handler)
        .map(|(name, ..)| format!("use {name} as _;"))
        .collect();
    expected.sort();
    assert_eq!(reported, expected);
}

relaybus_testing::linked_handlers!();
