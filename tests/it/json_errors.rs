//! With `--format json`, a CLI error is printed as one JSON object.

use std::process::Output;

use serde_json::Value;
use tests::{Node, run, text};

const FIELDS: [&str; 8] = [
    "type",
    "title",
    "status",
    "detail",
    "hint",
    "code",
    "where",
    "exit_code",
];

/// Parses the error on standard output. Asserts that it is the only output there and that it
/// matches the exit code.
fn error(output: &Output, exit_code: i32) -> Value {
    assert_eq!(output.status.code(), Some(exit_code), "{}", text(output));
    let error: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
    assert!(error.as_object().unwrap().keys().eq(FIELDS), "{error}");
    assert_eq!(error["exit_code"], exit_code);
    assert!(output.stderr.starts_with(b"error: "), "{}", text(output));
    error
}

fn mentions(error: &Value, field: &str, words: &str) {
    let found = error[field].as_str().unwrap_or_default();
    assert!(found.contains(words), "{field} lacks {words:?}: {error}");
}

#[test]
fn a_usage_error_is_printed_as_json_wherever_the_format_flag_appears() {
    for line in [
        &["--format", "json", "statsu"][..],
        &["statsu", "--format", "json"],
        &["statsu", "--format=JSON"],
    ] {
        let error = error(&run(line), 2);
        assert_eq!(error["detail"], "unrecognized subcommand 'statsu'");
        mentions(&error, "hint", "'status'");
    }
    let missing = error(&run(&["--format", "json", "cluster", "join"]), 2);
    mentions(&missing, "detail", "required");
    // When the subcommand is missing, standard error has the help text instead of an error line.
    // Standard output must still have the JSON error.
    let incomplete = run(&["--format", "json", "cluster"]);
    assert_eq!(incomplete.status.code(), Some(2));
    mentions(
        &serde_json::from_slice(&incomplete.stdout).unwrap(),
        "detail",
        "subcommand",
    );
    assert!(run(&["statsu"]).stdout.is_empty());
}

#[test]
fn help_is_plain_text_even_with_format_json() {
    let output = run(&["--format", "json", "status", "--help"]);
    assert!(output.status.success());
    assert!(!text(&output).contains("exit_code"), "{}", text(&output));
}

#[test]
fn a_start_failure_is_reported_as_json() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("missing.toml");
    let file = file.to_str().unwrap();
    let error = error(&run(&["--format", "json", "--config", file]), 2);
    assert_eq!(error["status"], Value::Null);
    assert!(error.to_string().contains(file), "{error}");
    mentions(&error, "hint", "host config default");
}

#[test]
fn a_json_error_names_the_endpoint_that_failed() {
    let node = Node::in_memory();
    let endpoint = format!("http://{}", node.resp);
    let error = error(&run(&["status", "--format", "json", "-e", &endpoint]), 1);
    assert_eq!(error["where"], format!("{endpoint}/v1/status"));
    assert!(error["hint"].is_string(), "{error}");
}

#[test]
fn a_json_cli_error_keeps_every_field_of_the_http_error_response() {
    let node = Node::in_memory();
    let error = error(&node.cli(&["cluster", "plan", "--format", "json"]), 5);
    let (status, body) = node.get("/v1/plan");
    assert_eq!(status, 409);
    let problem: Value = serde_json::from_str(&body).unwrap();
    for (name, value) in problem.as_object().unwrap() {
        assert_eq!(&error[name], value, "{name}");
    }
}

#[test]
fn an_error_after_a_printed_result_goes_to_stderr() {
    let node = Node::in_memory();
    // No client sends a command, so the shadow run prints its report and then fails.
    let output = node.cli(&[
        "guest",
        "shadow",
        "kv",
        "--service",
        "kv",
        "--for",
        "100ms",
        "--format",
        "json",
    ]);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
    assert_eq!(report["total"]["compared"], 0);
    let error: Value = serde_json::from_slice(&output.stderr).expect("one JSON document");
    assert_eq!(error["exit_code"], 1);
    mentions(&error, "detail", "compared");
}
