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

/// The repository root. Cargo runs tests in their package's folder, one level below it.
fn repository() -> PathBuf {
    Path::new("..")
        .canonicalize()
        .expect("the repository root exists")
}

/// Starts a shell in `folder`. First links the `host` binary into `target/debug` and
/// `target/release`, where `make run` and `make build` would put it.
fn shell_in(folder: &Path) -> Shell {
    for built in ["target/debug", "target/release"].map(|built| folder.join(built)) {
        fs::create_dir_all(&built).expect("the directory can be created");
        std::os::unix::fs::symlink(host(), built.join("host")).expect("the symlink can be created");
    }
    Shell::start(folder)
}

/// Copies the Rust source shown on a manual page into the guest project in the shell's current
/// folder.
///
/// The project reuses the target folder, profile and lock file of tests/guests, so that its
/// dependencies need not be compiled again.
fn fill_project(shell: &mut Shell, markdown: &str, target: &Path) {
    shell.run(&format!("export CARGO_TARGET_DIR='{}'", arg(&target)));
    for (name, value) in tests::GUEST_PROFILE {
        shell.run(&format!("export {name}={value}"));
    }
    let project = PathBuf::from(shell.run("pwd").trim_end());
    let lock = repository().join("tests/guests/Cargo.lock");
    fs::copy(lock, project.join("Cargo.lock")).expect("the lock file can be copied");
    let (_, block) = markdown
        .split_once("```rust,ignore\n")
        .expect("the page shows a guest");
    let (source, _) = block.split_once("```").expect("the code block ends");
    fs::write(project.join("src/lib.rs"), source).expect("the source can be written");
}

/// Runs `setup` and then the commands shown on the manual's `pages`, all in one shell.
fn paste(setup: &[&str], pages: &[&str]) {
    if tool("redis-cli").is_none() || tool("curl").is_none() {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let mut shell = shell_in(folder.path());
    shell.run("export TMPDIR=$PWD");
    for command in setup {
        shell.run(command);
    }
    let target = root().join("target/test-guests");
    let built = format!("'{}'/wasm32-wasip2", arg(&target));
    for page in pages {
        let markdown = fs::read_to_string(repository().join(page)).expect("the page is readable");
        let steps = transcript::steps(&markdown);
        assert!(!steps.is_empty(), "{page} has no commands");
        for mut step in steps {
            step.command = step.command.replace("target/wasm32-wasip2", &built);
            shell.check(&step);
            if step.command.starts_with("host new ") {
                fill_project(&mut shell, &markdown, &target);
            }
        }
    }
}

/// Puts `host` on the path, as installing it does.
const INSTALL: &str = "export PATH=$PWD/target/release:$PATH";

#[test]
fn commands_in_the_readme_work_when_pasted_into_a_shell() {
    // Start the node that a reader of the README would start with `make run` in another terminal.
    let setup = [
        "target/debug/host --vnode kv --vnode ping --vnode counter > node.log 2>&1 &",
        "target/debug/host cluster wait --for ready --timeout 3m",
    ];
    paste(&setup, &["README.md"]);
}

#[test]
fn the_commands_in_the_single_node_tutorials_work_when_pasted_into_a_shell() {
    let pages = [
        "host/docs/tutorial/first-node.md",
        "host/docs/tutorial/first-guest.md",
        "host/docs/tutorial/live-upgrade.md",
    ];
    paste(&[INSTALL], &pages);
}

#[test]
fn the_commands_in_the_live_page_tutorial_work_when_pasted() {
    paste(&[INSTALL], &["host/docs/tutorial/live-page.md"]);
}

#[test]
fn the_commands_in_the_workflow_guide_work_when_pasted() {
    paste(&[INSTALL], &["host/docs/guides/workflows.md"]);
}

#[test]
fn the_commands_in_the_history_guide_repair_the_data_of_a_bad_deploy() {
    paste(&[INSTALL], &["host/docs/guides/history.md"]);
}

#[test]
fn the_commands_in_the_cluster_tutorial_work_when_pasted_into_a_shell() {
    paste(&[INSTALL], &["host/docs/tutorial/cluster.md"]);
}

#[test]
fn the_shell_commands_in_the_strong_service_tutorial_work() {
    paste(&[INSTALL], &["host/docs/tutorial/strong-service.md"]);
}

#[test]
fn commands_in_the_web_application_guide_work_when_pasted() {
    paste(&[INSTALL], &["host/docs/guides/web-apps.md"]);
}

#[test]
fn commands_on_the_access_control_manual_page_work_when_pasted() {
    let setup = [
        INSTALL,
        "host --vnode kv --ring-size 8 > node.log 2>&1 &",
        "host cluster wait --for ready --timeout 3m",
    ];
    paste(&setup, &["host/docs/guides/access.md"]);
}

#[test]
fn documented_commands_restore_a_secured_cluster_from_a_backup() {
    paste(&[], &["host/docs/guides/production.md"]);
}
