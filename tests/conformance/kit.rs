//! `host check` passes correct guests, and fails a guest that breaks any one rule of the contract.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::guests::{TempGuest, liar, rust};
use tests::{arg, root};

/// Runs `host check`, and returns its output and whether it succeeded.
fn check(file: &Path) -> (String, bool) {
    let output = tests::run(&["check", arg(&file)]);
    let text = tests::text(&output);
    let code = output.status.code();
    assert!(code == Some(0) || code == Some(1), "{text}");
    (text, code == Some(0))
}

fn passes(file: &Path) {
    let inspection = tests::run(&["inspect", "--format", "json", arg(&file)]);
    assert!(inspection.status.success(), "{}", tests::text(&inspection));
    let (text, good) = check(file);
    assert!(
        good && text.contains(" 0 failed") && !text.contains("FAIL"),
        "{}: {text}",
        file.display()
    );
}

#[test]
fn built_in_guests_pass_host_check() {
    for name in ["kv", "ping", "counter"] {
        passes(&tests::guest(name));
    }
}

#[test]
fn correct_guest_written_without_the_sdk_passes_host_check() {
    let guest = liar("honest");
    let (text, good) = check(guest.path());
    let skipped = text
        .lines()
        .filter(|line| line.starts_with(" skip"))
        .count();
    // Only the `aggregates` check is skipped, because it applies to none of the guest's commands.
    assert!(
        good && skipped == 1 && text.contains(" skip  aggregates"),
        "{text}"
    );
}

#[test]
fn host_check_reports_each_guest_contract_violation_under_the_matching_check() {
    for (promise, name) in [
        ("binary-trap", "arguments"),
        ("two-values", "arguments"),
        ("deep", "arguments"),
        ("same-cursor", "arguments"),
        ("list-half", "arguments"),
        ("packed-trap", "arguments"),
        ("packed-noise", "arguments"),
        ("packed-resp", "arguments"),
        ("packed-undeclared", "arguments"),
        ("packed-reply", "both doors"),
        ("packed-rows", "both doors"),
        ("forgets", "restart"),
        ("counts", "restart"),
        ("mine-only", "handoff"),
        ("read-writes", "reads do not write"),
        ("packed-read-writes", "reads do not write"),
        ("list-writes", "reads do not write"),
        ("merge-first", "merge laws"),
        ("merge-twice", "merge laws"),
        ("merge-trap", "merge laws"),
    ] {
        let guest = liar(promise);
        let (text, good) = check(guest.path());
        let failed = |line: &str| line.starts_with(" FAIL") && line.contains(name);
        assert!(
            !good && text.lines().any(failed),
            "{promise}: {name} did not fail: {text}"
        );
    }
}

#[test]
fn host_check_runs_no_procedure_as_a_command() {
    let (text, good) = check(&rust("desk"));
    let commands = |name: &str| -> u32 {
        let (_, detail) = text.split_once(name).unwrap();
        detail.split_whitespace().next().unwrap().parse().unwrap()
    };
    assert!(good, "{text}");
    assert!(commands("arguments") < commands("descriptor"), "{text}");
}

#[test]
fn host_check_rejects_a_file_that_is_not_a_wasm_component() {
    let made = TempGuest::new(b"not wasm");
    let output = tests::run(&["check", made.arg()]);
    assert_eq!(output.status.code(), Some(1));
    assert!(tests::text(&output).contains("not a WebAssembly component"));
}

#[test]
fn host_check_json_report_has_an_entry_for_each_check() {
    let output = tests::run(&["check", "--format", "json", arg(&tests::guest("counter"))]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let checks = report["checks"].as_array().expect("an array");
    let outcomes =
        ["passed", "failed", "skipped"].map(|name| report[name].as_u64().expect("a number"));
    assert_eq!(outcomes.iter().sum::<u64>(), checks.len() as u64);
    assert!(
        checks
            .iter()
            .all(|check| check["name"].is_string() && check["detail"].is_string())
    );
}

/// Creates a project from a template and builds it with the repository's lock file.
fn project(template: &str, folder: &Path) -> PathBuf {
    let name = format!("my-{template}");
    let made = tests::finish(tests::command().current_dir(folder).args([
        "new",
        &name,
        "--template",
        template,
        // Cargo would compile each project's copy of the SDK again. The tutorials test a copy.
        "--sdk",
        arg(&root().join("guest-sdk")),
    ]));
    assert!(made.status.success(), "{}", tests::text(&made));
    let project = folder.join(&name);
    std::fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock")).expect("a lock file");
    let target = root().join("target/test-guests");
    let status = Command::new("cargo")
        .args(["build", "--quiet", "--release", "--target", "wasm32-wasip2"])
        .current_dir(&project)
        .env("CARGO_TARGET_DIR", &target)
        .envs(tests::GUEST_PROFILE)
        .status()
        .expect("cargo runs");
    assert!(status.success(), "{template} does not build");
    let built = target.join(format!("wasm32-wasip2/release/my_{template}.wasm"));
    let kept = folder.join(format!("{name}.wasm"));
    std::fs::copy(built, &kept).expect("a component");
    kept
}

#[test]
fn every_template_builds_and_passes_host_check() {
    let folder = tempfile::tempdir().expect("a folder");
    for template in ["kv", "counter", "ping", "empty"] {
        passes(&project(template, folder.path()));
    }
}
