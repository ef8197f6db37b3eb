//! Limits the LLVM IR that a small service generates in its own crate, which largely determines its build time.
//!
//! `rustc` compiles only the service, against the libraries of the full suite, and runs no LLVM pass.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use relaybus_servers::Folder;
use serde_json::Value;

use crate::{Outcome, child, suites, workspace};

const STORES: [&str; 5] = ["sqlite", "postgres", "mongodb", "deadpool", "memory"];
const LIBRARIES: [&str; 5] = [
    "relaybus",
    "relaybus_stores",
    "deadpool_postgres",
    "serde",
    "tokio",
];
const DEBUG: &str = "-Cdebuginfo=2";
const OPTIMIZED: &str = "-Copt-level=3";

const MAX_DEBUG_LINES: usize = 50_000;
/// Higher than the debug limit, because an optimized crate gets its own copy of most generic functions.
const MAX_OPTIMIZED_LINES: usize = 200_000;
const MAX_LINES_PER_EVENT: usize = 7_000;

/// Measures every variant of `xtask/fixtures/service.rs`.
///
/// # Errors
///
/// When a variant does not compile or exceeds its limit.
pub(crate) fn check() -> Outcome {
    let libraries = build_libraries()?;
    let mut excesses = Vec::new();
    let mut report = |name: &str, lines: usize, limit: usize| {
        let line = format!("{name}: {lines} lines of LLVM IR (limit {limit})");
        println!("{line}");
        if lines > limit {
            excesses.push(line);
        }
    };
    for store in STORES {
        let one = measure(&libraries, &[DEBUG, "--cfg", store])?;
        report(store, one, MAX_DEBUG_LINES);
        if store == "sqlite" {
            let two = measure(
                &libraries,
                &[DEBUG, "--cfg", store, "--cfg", "second_event"],
            )?;
            report(
                "a further event",
                two.saturating_sub(one),
                MAX_LINES_PER_EVENT,
            );
        }
        let optimized = measure(&libraries, &[OPTIMIZED, "--cfg", store])?;
        report(
            &format!("{store}, optimized"),
            optimized,
            MAX_OPTIMIZED_LINES,
        );
    }
    if !excesses.is_empty() {
        return Err(format!("a service generates too much code: {}", excesses.join("; ")).into());
    }
    Ok("a service's generated code is within its limits".to_owned())
}

/// Builds the libraries if necessary, and returns the arguments with which `rustc` finds them.
fn build_libraries() -> Result<Vec<String>, Box<dyn Error>> {
    // Build a small test target, so that the libraries get the same features as in `cargo xtask test`.
    let output = suites::build_one("postgres_counters")
        .arg("--message-format=json-render-diagnostics")
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err("the libraries do not compile".into());
    }
    let messages: Vec<Value> = String::from_utf8(output.stdout)?
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    let folders: BTreeSet<&Path> = messages
        .iter()
        .filter_map(|message| Path::new(message["filenames"][0].as_str()?).parent())
        .collect();
    let mut arguments: Vec<String> = folders
        .iter()
        .map(|folder| format!("-Ldependency={}", folder.display()))
        .collect();
    for name in LIBRARIES {
        // Cargo may build a library several times. Pick the newest version with the most features.
        let file = messages
            .iter()
            .filter(|message| message["target"]["name"] == name)
            .max_by_key(|message| {
                (
                    message["package_id"].as_str(),
                    message["features"].as_array().map(Vec::len),
                )
            })
            .and_then(|message| message["filenames"][0].as_str())
            .ok_or_else(|| format!("Cargo did not build `{name}`"))?;
        arguments.push(format!("--extern={name}={file}"));
    }
    Ok(arguments)
}

fn measure(libraries: &[String], variant: &[&str]) -> Result<usize, Box<dyn Error>> {
    let folder = Folder::new("generated-code")?;
    let mut rustc = Command::new("rustc");
    rustc
        .current_dir(workspace::root())
        .args([
            "xtask/fixtures/service.rs",
            "--edition=2024",
            "--emit=llvm-ir",
        ])
        .args([
            "-Ccodegen-units=1",
            "-Cno-prepopulate-passes",
            "-Cpasses=name-anon-globals",
        ])
        .args(libraries)
        .args(variant)
        .arg("--out-dir")
        .arg(folder.path());
    if !child::run(&mut rustc)?.status.success() {
        return Err(format!("the service does not compile with `{}`", variant.join(" ")).into());
    }
    match instructions(&fs::read_to_string(folder.path().join("service.ll"))?) {
        0 => Err("found no instructions in the service's LLVM IR".into()),
        lines => Ok(lines),
    }
}

/// Counts instructions, which are indented by exactly two spaces.
fn instructions(ir: &str) -> usize {
    ir.lines()
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .count()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_instructions_count_toward_the_size_of_llvm_ir() {
        let ir = "; f\ndefine void @f() {\nstart:\n  %a = alloca i8\n    #dbg_declare(ptr %a)\n  ret void\n}\n!0 = !{}\n";
        assert_eq!(super::instructions(ir), 2);
    }
}
