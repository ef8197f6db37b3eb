//! The manual and the examples of the previous release compile against the working tree.
//! `rustc` only type-checks them.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{PREVIOUS, compile};

/// The changes that users of the previous release must make, as (file in the archive, old text, new text, name).
/// The name is the part of the old text that the upgrade guide mentions.
const EDITS: &[(&str, &str, &str, &str)] = &[];

/// The crates in `examples`, each after its dependencies, as (crate name, root file, argument for `rustc`).
/// `hello` is the README's program.
const EXAMPLES: &[(&str, &str, &str)] = &[
    ("hello", "hello/src/main.rs", BIN),
    ("quickstart", "quickstart/src/main.rs", BIN),
    ("mail_outbox", "mail-outbox/src/lib.rs", LIB),
    ("main", "mail-outbox/src/cli/main.rs", BIN),
    ("outbox_lab", "outbox-lab/src/lib.rs", LIB),
    ("main", "outbox-lab/src/main.rs", BIN),
    ("shop", "shop/src/lib.rs", LIB),
    ("tests", "shop/src/lib.rs", TEST),
    ("main", "shop/src/main.rs", BIN),
    ("contracts", "two-services/contracts/src/lib.rs", LIB),
    ("tests", "two-services/contracts/tests/catalogs.rs", TEST),
    ("orders", "two-services/orders/src/lib.rs", LIB),
    ("shipping", "two-services/shipping/src/lib.rs", LIB),
    ("two_services", "two-services/src/lib.rs", LIB),
    ("main", "two-services/src/main.rs", BIN),
];
const BIN: &str = "--crate-type=bin";
const LIB: &str = "--crate-type=lib";
const TEST: &str = "--test";

/// The Cargo features of all examples.
const FEATURES: [&str; 6] = [
    "kafka", "metrics", "mongodb", "nats", "postgres", "rabbitmq",
];

#[test]
fn the_previous_manual_and_examples_compile() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let archive = package.join(PREVIOUS).join("manual.tar.xz");
    compile::unpack(&archive, root);
    apply_edits(root, &package.join("../../docs/upgrading"));

    let mut compiler = compile::Compiler::new(root, &FEATURES);
    let mut check = |name: &str, source: &Path, kind: &str| {
        let mut rustc = compiler.rustc();
        rustc.args(["--emit=metadata", "--crate-name", name, kind]);
        compile::run(rustc.arg(source));
        if kind == LIB {
            let file: PathBuf = root.join(format!("lib{name}.rmeta"));
            compiler.libraries.push((name.to_owned(), file));
        }
    };

    let mut modules = String::new();
    for (number, page) in pages(root).iter().enumerate() {
        let code = page.with_extension("md.rs");
        fs::write(&code, rust_blocks(&fs::read_to_string(page).unwrap())).unwrap();
        modules += &format!("#[path = r\"{}\"] mod page_{number};\n", code.display());
    }
    fs::write(root.join("manual.rs"), modules).unwrap();
    check("manual", &root.join("manual.rs"), TEST);
    for (name, source, kind) in EXAMPLES {
        check(name, &root.join("examples").join(source), kind);
    }
}

fn apply_edits(root: &Path, guides: &Path) {
    let heading = format!("# Upgrading from {PREVIOUS} ");
    let guide: Option<String> = pages(guides)
        .iter()
        .map(|page| fs::read_to_string(page).unwrap())
        .find(|text| text.starts_with(&heading));
    for (file, old, new, name) in EDITS {
        assert!(
            old.contains(name) && guide.as_ref().is_some_and(|guide| guide.contains(name)),
            "`{name}` must be part of `{old}`, and of the guide \"{heading}..\""
        );
        let text = fs::read_to_string(root.join(file)).unwrap();
        assert!(text.contains(old), "`{file}` does not contain `{old}`");
        fs::write(root.join(file), text.replace(old, new)).unwrap();
    }
}

/// The Markdown files under `path`.
fn pages(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| pages(&entry.unwrap().path()))
            .collect();
    }
    let is_page = path.extension().is_some_and(|extension| extension == "md");
    Vec::from_iter(is_page.then(|| path.to_owned()))
}

/// Turns each Rust block into a function and blanks the prose, so that errors have the page's line numbers.
fn rust_blocks(page: &str) -> String {
    let (mut code, mut is_in_block) = (String::new(), false);
    for (number, line) in page.lines().enumerate() {
        if line.trim().starts_with("```rust") {
            is_in_block = true;
            code += &format!("fn block_{number}() {{");
        } else if is_in_block {
            is_in_block = line.trim() != "```";
            code += if is_in_block { line } else { "}" };
        }
        code.push('\n');
    }
    code
}
