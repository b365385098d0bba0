//! Finds the built-in guests, which `make guests` puts into target/guests.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../..");
    let guests = root.join("target/guests");
    for name in ["kv", "ping", "counter"] {
        let path = guests.join(name).with_extension("wasm");
        println!("cargo::rerun-if-changed={}", path.display());
        if !path.exists() {
            println!(
                "cargo::error={} is missing; run `make guests` first (`make build` does both)",
                path.display()
            );
        }
    }
    println!("cargo::rustc-env=GUESTS={}", guests.display());
    Ok(())
}
