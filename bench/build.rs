//! Links `src/slow_syncs.c` into the benchmarks, where it replaces the C library's syncs.

fn main() {
    println!("cargo::rerun-if-changed=src/slow_syncs.c");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        for object in cc::Build::new()
            .std("c23")
            .file("src/slow_syncs.c")
            .compile_intermediates()
        {
            println!("cargo::rustc-link-arg={}", object.display());
        }
    }
}
