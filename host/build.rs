//! Embeds the SDK and the WIT files, which `host new` copies into its projects.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("..");
    let mut files = String::new();
    for folder in ["guest-sdk", "wit"] {
        println!("cargo::rerun-if-changed={}", root.join(folder).display());
        list(&root, Path::new(folder), &mut files)?;
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(out.join("sdk.rs"), format!("&[{files}]"))?;
    Ok(())
}

/// Writes each file under a folder of the repository as a `File` of `cli/templates.rs`.
fn list(root: &Path, folder: &Path, files: &mut String) -> Result<(), Box<dyn std::error::Error>> {
    let mut entries = fs::read_dir(root.join(folder))?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let path = folder.join(entry.file_name());
        // Editors put theirs beside what they change.
        if entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        // This follows links: guest-sdk/wit is one.
        if entry.path().is_dir() {
            list(root, &path, files)?;
            continue;
        }
        let mut text = fs::read_to_string(entry.path())?;
        if path.ends_with("Cargo.toml") {
            let workspace = root.join("Cargo.toml");
            println!("cargo::rerun-if-changed={}", workspace.display());
            text = alone(&text, &fs::read_to_string(workspace)?);
        }
        writeln!(files, "File {{ path: {path:?}, text: {text:?} }},")?;
    }
    Ok(())
}

/// A manifest with what it takes from the workspace written out, as Cargo does for what it publishes. Lints stay behind.
fn alone(manifest: &str, workspace: &str) -> String {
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
