//! The manual is correct: its commands work when pasted, and its links resolve.
//!
//! Every `console` block of the README and the tutorial runs in one shell, in order. Each command
//! must succeed and print the lines shown below it; see [`transcript`] for the notation.

mod links;
mod shell;
mod transcript;

use std::fs;
use std::path::{Path, PathBuf};

use tests::{arg, host, root, tool};

use shell::Shell;
use transcript::Step;

/// The repository. Cargo runs a test in the folder of its package.
fn repository() -> PathBuf {
    Path::new("..").canonicalize().expect("the repository")
}

fn steps_of(page: &str) -> Vec<Step> {
    let markdown = fs::read_to_string(repository().join(page)).expect("the page");
    let steps = transcript::steps(&markdown);
    assert!(!steps.is_empty(), "{page} has no commands");
    steps
}

/// A shell in a folder that has the binary where `make build` leaves it.
fn shell_in(folder: &Path) -> Shell {
    let release = folder.join("target/release");
    fs::create_dir_all(&release).expect("a folder");
    std::os::unix::fs::symlink(host(), release.join("host")).expect("a link");
    Shell::start(folder)
}

#[test]
fn the_readme_works_when_pasted() {
    if tool("redis-cli").is_none() || tool("curl").is_none() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let mut shell = shell_in(folder.path());
    // The node that `make run` starts in the reader's first terminal.
    shell.run("target/release/host --vnode kv --vnode ping --vnode counter > node.log 2>&1 &");
    shell.run("target/release/host cluster wait --for ready --timeout 3m");

    // With the target folder, profile and lock file of tests/guests, the dependencies are compiled
    // already.
    let target = root().join("target/test-guests");
    shell.run(&format!("export CARGO_TARGET_DIR='{}'", arg(&target)));
    shell.run("export CARGO_PROFILE_RELEASE_STRIP=true CARGO_PROFILE_RELEASE_OPT_LEVEL=1");
    let built = format!("'{}'/wasm32-wasip2", arg(&target));
    for mut step in steps_of("README.md") {
        step.command = step.command.replace("target/wasm32-wasip2", &built);
        shell.check(&step);
        if step.command.starts_with("host new ") {
            let lock = repository().join("tests/guests/Cargo.lock");
            fs::copy(lock, folder.path().join("hits/Cargo.lock")).expect("a lock file");
        }
    }
}

#[test]
fn the_tutorial_works_when_pasted() {
    if tool("redis-cli").is_none() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let mut shell = shell_in(folder.path());
    for step in steps_of("host/docs/tutorial.md") {
        shell.check(&step);
    }
}
