//! Tests that the README's program runs, and that the compiler error quoted in the docs is the real one.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test of a real process, in real time"
)]

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use sqlx::ConnectOptions;
use sqlx::sqlite::SqliteConnectOptions;

#[test]
fn the_compiled_program_is_the_one_in_the_readme() {
    let program = read("examples/hello/src/main.rs");
    let (_header, program) = program.split_once('\n').unwrap();
    assert_eq!(
        unformatted(program),
        unformatted(&blocks(&read("README.md"), "rust").concat()),
        "copy the README's Rust blocks to `examples/hello/src/main.rs`"
    );
}

#[tokio::test]
async fn the_program_confirms_the_order_and_writes_its_invoice() {
    let folder = tempfile::tempdir().unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_hello"))
        .current_dir(&folder)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let file = folder.path().join("shop.db");
    let deadline = Instant::now() + Duration::from_secs(120);
    while invoices(&file).await.unwrap_or_default().is_empty()
        && program.try_wait().unwrap().is_none()
        && Instant::now() < deadline
    {
        // sleep: the other process does not report its commit.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    program.kill().unwrap();
    let printed = program.wait_with_output().unwrap().stdout;
    assert_eq!(
        String::from_utf8_lossy(&printed),
        "order o-1 is confirmed\n"
    );
    assert_eq!(invoices(&file).await.unwrap(), ["o-1"]);
}

#[test]
fn the_compiler_error_quoted_in_the_docs_matches_the_real_one() {
    let snapshot = read("ui-tests/tests/contract/fail/readme.stderr");
    assert_eq!(snapshot.matches("-->").count(), 1, "{snapshot}");
    let (error, _location) = snapshot.split_once("-->").unwrap();
    for page in ["README.md", "docs/start.md", "relaybus/src/lib.rs"] {
        let text = read(page).replace("//!", "");
        let is_quote = |block: &&str| block.split_whitespace().eq(error.split_whitespace());
        assert!(
            blocks(&text, "text").iter().any(is_quote),
            "`{page}` must quote:\n{error}"
        );
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../..")
            .join(path),
    )
    .unwrap()
}

/// The contents of the fenced code blocks in `language`.
fn blocks<'a>(markdown: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = markdown.split("```").skip(1).step_by(2);
    fenced
        .filter_map(|block| block.strip_prefix(language))
        .collect()
}

/// Removes what rustfmt adds: white space and trailing commas.
fn unformatted(code: &str) -> String {
    String::from_iter(code.split_whitespace())
        .replace(",}", "}")
        .replace(",)", ")")
}

async fn invoices(file: &Path) -> sqlx::Result<Vec<String>> {
    let mut connection = SqliteConnectOptions::new().filename(file).connect().await?;
    sqlx::query_scalar("SELECT id FROM invoices")
        .fetch_all(&mut connection)
        .await
}
