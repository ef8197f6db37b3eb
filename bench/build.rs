//! Links `src/slow_syncs.c` into the benchmarks and into the peer `gears`, where it replaces the C library's syncs.

use std::error::Error;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=CC");
    if std::env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        let source = PathBuf::from(std::env::var("OUT_DIR")?).join("slow_syncs.c");
        std::fs::write(&source, include_str!("src/slow_syncs.c"))?;
        for object in cc::Build::new()
            .std("c23")
            .file(source)
            .compile_intermediates()
        {
            println!("cargo::rustc-link-arg={}", object.display());
        }
    }
    Ok(())
}
