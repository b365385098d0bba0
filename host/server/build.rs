//! Compiles the built-in guests to WebAssembly with a nested Cargo, and copies them to `OUT_DIR`.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The directory and package name of each built-in guest. The Redis guest's package is
/// `redis-guest`, because a dependency already has the name `redis`.
const GUESTS: [(&str, &str); 4] = [
    ("kv", "kv"),
    ("ping", "ping"),
    ("counter", "counter"),
    ("redis", "redis-guest"),
];
const TARGET: &str = "wasm32-wasip2";

/// Prefixes of the environment variables that Cargo uses for the host's build. They are removed
/// before the guests are built.
const OUTER_SETTINGS: [&str; 4] = [
    "CARGO_CFG_",
    "CARGO_FEATURE_",
    "CARGO_INCREMENTAL",
    "CARGO_PROFILE_",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../..");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    watch_sources(&root);

    if !target_is_installed()? {
        println!("cargo::error=the built-in guests need a Rust target: rustup target add {TARGET}");
        return Ok(());
    }
    let target_dir = shared_target_dir(&out);
    compile(&root, &target_dir)?;
    for (guest, package) in GUESTS {
        let file = format!("{}.wasm", package.replace('-', "_"));
        let built = target_dir.join(TARGET).join("guest").join(file);
        fs::copy(built, out.join(format!("{guest}.wasm")))?;
    }
    Ok(())
}

fn watch_sources(root: &Path) {
    let watch = |path: &str| println!("cargo::rerun-if-changed={}", root.join(path).display());
    for path in ["Cargo.toml", "Cargo.lock", "wit"] {
        watch(path);
    }
    let guests = GUESTS.map(|(guest, _)| format!("guests/{guest}"));
    for package in guests.iter().map(String::as_str).chain(["guest-sdk"]) {
        watch(&format!("{package}/Cargo.toml"));
        watch(&format!("{package}/src"));
    }
}

/// Queries rustc directly, so the check works with and without rustup.
fn target_is_installed() -> Result<bool, Box<dyn Error>> {
    let output = Command::new(env::var("RUSTC")?)
        .args(["--print", "target-libdir", "--target", TARGET])
        .output()?;
    Ok(Path::new(String::from_utf8(output.stdout)?.trim()).is_dir())
}

/// Returns the guests' target directory, `target/built-in-guests`, given an `OUT_DIR` below
/// `target/PROFILE/build`.
///
/// All profiles and `make guests` share this directory, so the guests compile only once. The
/// directory has its own Cargo lock. It is temporary whenever the host's target directory is, as
/// under `cargo install`.
fn shared_target_dir(out: &Path) -> PathBuf {
    let mut from_build = out.ancestors().skip_while(|dir| !dir.ends_with("build"));
    from_build.nth(2).unwrap_or(out).join("built-in-guests")
}

/// Builds the guests with the same command as `make guests`; keep the two in sync.
fn compile(root: &Path, target_dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo
        .current_dir(root)
        .args(["build", "--locked", "--profile=guest", "--target", TARGET])
        .args(GUESTS.map(|(_, package)| format!("--package={package}")))
        .env("CARGO_TARGET_DIR", target_dir)
        .env("CARGO_BUILD_BUILD_DIR", target_dir)
        // Set these variables to empty values to override Cargo's configuration files. Unsetting
        // them would let the files apply.
        .env("CARGO_ENCODED_RUSTFLAGS", "")
        .env("RUSTC_WRAPPER", "")
        .env("RUSTC_WORKSPACE_WRAPPER", "");
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if OUTER_SETTINGS.iter().any(|prefix| text.starts_with(prefix)) {
            cargo.env_remove(&name);
        }
    }
    if !cargo.status()?.success() {
        return Err("the built-in guests did not compile".into());
    }
    Ok(())
}
