//! The manual is correct: its commands work when pasted, and its links resolve.
//!
//! The `console` blocks of a page run in one shell, in order. Each command must succeed and print
//! the lines shown below it; see [`transcript`] for the notation.

mod links;
mod shell;
mod transcript;

use std::fs;
use std::path::{Path, PathBuf};

use tests::{arg, host, root, tool};

use shell::Shell;
use transcript::Step;

/// The repository root. Cargo runs tests in their package's folder, one level below it.
fn repository() -> PathBuf {
    Path::new("..")
        .canonicalize()
        .expect("the repository root exists")
}

fn steps_of(page: &str) -> Vec<Step> {
    let markdown = fs::read_to_string(repository().join(page)).expect("the file is readable");
    let steps = transcript::steps(&markdown);
    assert!(!steps.is_empty(), "{page} has no commands");
    steps
}

/// Starts a shell in `folder`, with the binary linked where `make run` and `make build` put it.
fn shell_in(folder: &Path) -> Shell {
    for built in ["target/debug", "target/release"].map(|built| folder.join(built)) {
        fs::create_dir_all(&built).expect("the directory can be created");
        std::os::unix::fs::symlink(host(), built.join("host")).expect("the symlink can be created");
    }
    Shell::start(folder)
}

#[test]
fn the_readme_works_when_pasted() {
    if tool("redis-cli").is_none() || tool("curl").is_none() {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let mut shell = shell_in(folder.path());
    // Start the node that `make run` starts in the reader's first terminal.
    shell.run("target/debug/host --vnode kv --vnode ping --vnode counter > node.log 2>&1 &");
    shell.run("target/debug/host cluster wait --for ready --timeout 3m");

    // Reuse the target folder, profile and lock file of tests/guests, whose dependencies are
    // already compiled.
    let target = root().join("target/test-guests");
    shell.run(&format!("export CARGO_TARGET_DIR='{}'", arg(&target)));
    shell.run("export CARGO_PROFILE_RELEASE_STRIP=true CARGO_PROFILE_RELEASE_OPT_LEVEL=1");
    shell.run("export CARGO_PROFILE_RELEASE_LTO=false");
    let built = format!("'{}'/wasm32-wasip2", arg(&target));
    for mut step in steps_of("README.md") {
        step.command = step.command.replace("target/wasm32-wasip2", &built);
        shell.check(&step);
        if step.command.starts_with("host new ") {
            let lock = repository().join("tests/guests/Cargo.lock");
            fs::copy(lock, folder.path().join("hits/Cargo.lock")).expect("the file can be copied");
        }
    }
}

/// Runs `setup` and then the page's commands, which need only the binary and redis-cli.
fn paste(setup: &[&str], page: &str) {
    if tool("redis-cli").is_none() {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let mut shell = shell_in(folder.path());
    for command in setup {
        shell.run(command);
    }
    for step in steps_of(page) {
        shell.check(&step);
    }
}

#[test]
fn the_tutorial_works_when_pasted() {
    paste(&[], "host/docs/tutorial.md");
}

#[test]
fn the_page_on_access_control_works_when_pasted() {
    let setup = [
        "export PATH=$PWD/target/release:$PATH",
        "host --vnode kv --ring-size 8 > node.log 2>&1 &",
        "host cluster wait --for ready --timeout 3m",
    ];
    paste(&setup, "host/docs/access.md");
}

#[test]
fn a_secured_cluster_is_restored_from_a_backup_as_the_manual_says() {
    paste(&[], "host/docs/production.md");
}
