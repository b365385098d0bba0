//! Embeds the SDKs, the WIT files and some templates, which `host new` copies into its projects.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The file lists that `cli/templates.rs` includes, each with its source folders and their
/// destinations in a project.
const LISTS: [(&str, &[(&str, &str)]); 5] = [
    ("sdk", &[("guest-sdk", "guest-sdk"), ("wit", "wit")]),
    ("python", &[("host/templates/python", "")]),
    ("python-sdk", &[("guest-sdk/python", "sdk")]),
    ("typescript", &[("host/templates/typescript", "")]),
    (
        "typescript-sdk",
        &[("guest-sdk/typescript", "sdk"), ("wit", "sdk/wit")],
    ),
];
/// Names to skip: the other SDKs inside the Rust SDK's folder, and build artifacts.
const SKIPPED: [&str; 6] = [
    "python",
    "typescript",
    "__pycache__",
    "node_modules",
    "package-lock.json",
    "target",
];

fn main() -> Result<()> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("..");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let workspace = read(&root.join("Cargo.toml"))?;
    // Cargo watches folders recursively, so folders with build artifacts are watched file by file
    // instead.
    for folder in ["wit", "guest-sdk/src", "guest-sdk/tests", "host/templates"] {
        println!("cargo::rerun-if-changed={}", root.join(folder).display());
    }
    for (name, folders) in LISTS {
        let mut files = BTreeMap::new();
        for (from, to) in folders {
            collect(&root.join(from), Path::new(to), &mut files)?;
        }
        let mut list = String::new();
        for (path, mut text) in files {
            if path.ends_with("Cargo.toml") {
                text = standalone_manifest(&text, &workspace);
            }
            writeln!(list, "File {{ path: {path:?}, text: {text:?} }},")?;
        }
        fs::write(out.join(format!("{name}.rs")), format!("&[{list}]"))?;
    }
    Ok(())
}

fn read(file: &Path) -> Result<String> {
    println!("cargo::rerun-if-changed={}", file.display());
    Ok(fs::read_to_string(file)?)
}

/// Adds the text of each file under `from`, by its path under `to`.
fn collect(from: &Path, to: &Path, files: &mut BTreeMap<PathBuf, String>) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        let path = match &*name.to_string_lossy() {
            name if name.starts_with('.') || SKIPPED.contains(&name) => continue,
            // Stored without the dot, so that it does not apply to this repository.
            "gitignore" => to.join(".gitignore"),
            name => to.join(name),
        };
        // `is_dir` follows symbolic links, such as guest-sdk/wit.
        if entry.path().is_dir() {
            collect(&entry.path(), &path, files)?;
        } else {
            files.insert(path, read(&entry.path())?);
        }
    }
    Ok(())
}

/// Inlines a manifest's workspace-inherited values, as `cargo publish` does, and drops its lints.
fn standalone_manifest(manifest: &str, workspace: &str) -> String {
    let taken = |line: &str| {
        let name = line.strip_suffix(".workspace = true")?;
        let given = |line: &&str| {
            line.split_once(" = ")
                .is_some_and(|(given, _)| given == name)
        };
        workspace.lines().find(given)
    };
    let lines = manifest.lines().take_while(|line| *line != "[lints]");
    lines
        .map(|line| taken(line).unwrap_or(line).to_owned() + "\n")
        .collect()
}
