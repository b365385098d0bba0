//! The command line: output, errors and exit codes.

use std::net::{TcpListener, TcpStream};
use std::process::Output;

use serde_json::Value;
use tests::resp::Reply;
use tests::{Node, command, finish, run, text};

/// Asserts that a command succeeded, and returns its standard output.
fn expect_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    assert!(output.stderr.is_empty(), "{}", text(output));
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Asserts that a command failed with exit code `code`, and returns its error: an `error:` line,
/// then optional `in:` and `next:` lines.
fn expect_failure(output: &Output, code: i32) -> String {
    let said = String::from_utf8(output.stderr.clone()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(
        output.stdout.is_empty(),
        "errors go to stderr: {}",
        text(output)
    );
    assert!(said.starts_with("error: "), "{said}");
    for line in said.lines().skip(1) {
        assert!(
            line.starts_with("  in: ") || line.starts_with("  next: "),
            "{said}"
        );
    }
    said
}

fn json(output: &Output) -> Value {
    serde_json::from_str(&expect_success(output)).unwrap()
}

#[test]
fn status_of_a_healthy_node_prints_ok_and_exits_with_zero() {
    let node = Node::in_memory();
    let said = expect_success(&node.cli(&["status"]));
    assert!(said.starts_with("OK  serving, no problems"), "{said}");
    assert!(said.contains("as seen by a@test"), "{said}");
}

#[test]
fn json_output_of_the_cli_equals_the_http_response_body() {
    let node = Node::in_memory();
    let table: [(&[&str], &str); 6] = [
        (&["cluster", "status"], "/v1/cluster"),
        (&["ring"], "/v1/ring"),
        (&["ring", "show"], "/v1/ring"),
        (
            &["ring", "preflist", "user:42"],
            "/v1/ring/preflist?key=user:42",
        ),
        (&["vnode", "list"], "/v1/vnodes"),
        (&["guest", "show"], "/v1/services"),
    ];
    for (words, path) in table {
        let printed = json(&node.cli(&[words, &["--format", "json"]].concat()));
        assert_eq!(printed, node.json(path), "{words:?}");
    }
    let status = json(&node.cli(&["status", "--format", "json"]));
    assert_eq!(status["verdict"], "ok");
}

#[test]
fn host_call_prints_raw_replies_when_its_output_is_piped() {
    let node = Node::in_memory();
    let table: [(&[&str], &str); 10] = [
        (&["set", "k", "v"], "OK\n"),
        (&["get", "k"], "v\n"),
        (&["kv.get", "none"], "\n"),
        (&["KV.MGET", "k", "none", "k"], "v\n\nv\n"),
        (&["keys"], "k\n"),
        (&["incrby", "n", "-5"], "-5\n"),
        (&["dbsize"], "1\n"),
        (&["set", "--flag", "-x"], "OK\n"),
        (&["get", "--flag"], "-x\n"),
        (&["del", "k"], "1\n"),
    ];
    for (words, expected) in table {
        assert_eq!(
            expect_success(&node.cli(&[&["call"], words].concat())),
            expected,
            "{words:?}"
        );
    }
    assert_eq!(node.client().run("GET --flag"), "-x".into());
    let whole = json(&node.cli(&["--format", "json", "call", "get", "--flag"]));
    assert_eq!(whole["value"], "-x");
}

#[test]
fn non_utf8_arguments_and_values_pass_through_unchanged() {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    let node = Node::in_memory();
    let bytes = OsStr::from_bytes(b"\xff\xfe");
    let endpoint = format!("http://{}", node.http);
    let set = finish(
        command()
            .args(["-e", &endpoint, "call", "set", "k"])
            .arg(bytes),
    );
    assert_eq!(expect_success(&set), "OK\n");
    assert_eq!(node.client().run("GET k"), Reply::Bulk(b"\xff\xfe".into()));
    let get = finish(
        command()
            .env("VNODE_ENDPOINT", &endpoint)
            .args(["call", "get", "k"]),
    );
    assert_eq!(get.stdout, b"\xff\xfe\n");
}

#[test]
fn a_failed_command_exits_with_code_1() {
    let node = Node::in_memory();
    let said = expect_failure(&node.cli(&["call", "get"]), 1);
    assert!(
        said.contains("ERR wrong number of arguments for 'get' command"),
        "{said}"
    );
    let said = expect_failure(&node.cli(&["call", "nope", "x"]), 1);
    assert!(
        said.contains("unknown command \"nope\"") && said.contains("\n  next: "),
        "{said}"
    );
    let said = expect_failure(&node.cli(&["call", "incrby", "k", "x"]), 1);
    assert!(said.contains("not an integer"), "{said}");
    expect_failure(&node.cli(&["vnode", "show", "kv/64"]), 1);
    expect_failure(
        &node.cli(&["ring", "preflist", "k", "--service", "nope"]),
        1,
    );
}

#[test]
fn a_usage_error_exits_with_code_2() {
    let node = Node::in_memory();
    for args in [
        &["vnode", "show", "x"][..],
        &["--endpoint", "ftp://x", "status"],
    ] {
        let mut all = vec!["--endpoint", "http://127.0.0.1:1"];
        if args.contains(&"--endpoint") {
            all.clear();
        }
        all.extend(args);
        expect_failure(&run(&all), 2);
    }
    for args in [
        &["ring", "partition", "x"][..],
        &["bogus"],
        &["call"],
        &["status", "extra"],
    ] {
        assert_eq!(node.cli(args).status.code(), Some(2), "{args:?}");
    }
}

#[test]
fn an_unreachable_node_is_reported_with_its_address() {
    // To get an unreachable address, use the local port of a connected client socket. Nothing
    // listens on that port, and no node of another test can bind it.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let closed = client.local_addr().unwrap();
    let endpoint = format!("http://{closed}");
    for words in [
        &["status"][..],
        &["call", "get", "k"],
        &["ring"],
        &["vnode", "list"],
        &["node", "drain"],
    ] {
        let said = expect_failure(&run(&[&["-e", &endpoint], words].concat()), 1);
        assert!(
            said.contains(&endpoint) && said.contains("\n  next: "),
            "{said}"
        );
    }
}

#[test]
fn an_endpoint_that_does_not_speak_http_is_reported_with_its_address() {
    let node = Node::in_memory();
    let endpoint = format!("http://{}", node.resp);
    let said = expect_failure(&run(&["-e", &endpoint, "--timeout", "2s", "status"]), 1);
    assert!(said.contains(&node.resp.to_string()), "{said}");
}

#[test]
fn the_ring_is_printed_as_one_letter_per_partition_owner_with_a_legend() {
    let node = Node::in_memory();
    let said = expect_success(&node.cli(&["ring"]));
    assert!(said.contains("Node a: 64 (100.0%) a@test"), "{said}");
    assert!(said.contains(&"aaaa|".repeat(16)), "{said}");
    assert_eq!(expect_success(&node.cli(&["ring", "show"])), said);
    let said = expect_success(&node.cli(&["ring", "preflist", "user:42", "--n", "2"]));
    let partition = node.json("/v1/ring/preflist?key=user:42")["partition"]
        .as_u64()
        .unwrap();
    assert!(said.contains(&format!("partition {partition}\n")), "{said}");
    assert_eq!(said.lines().count(), 3, "{said}");
    let said = expect_success(&node.cli(&["ring", "partition", "7"]));
    assert!(said.contains("a@test") && said.contains("kv"), "{said}");
}

#[test]
fn the_cli_prints_members_vnodes_and_guests_as_tables() {
    let node = Node::in_memory();
    let said = expect_success(&node.cli(&["cluster", "status"]));
    for word in [
        "Status", "Ring", "Pending", "Node", "valid", "100.0%", "a@test",
    ] {
        assert!(said.contains(word), "{word}: {said}");
    }
    let said = expect_success(&node.cli(&["vnode", "list"]));
    assert_eq!(said.lines().count(), 193, "{said}");
    let columns = said.lines().next().unwrap().split_whitespace().count();
    for line in said.lines() {
        assert_eq!(
            line.split_whitespace().count(),
            columns + usize::from(line.contains(" B ")),
            "{line}"
        );
    }
    let said = expect_success(&node.cli(&["vnode", "show", "counter/14"]));
    assert!(said.contains("counter") && said.contains("14"), "{said}");
    let said = expect_success(&node.cli(&["guest", "show"]));
    let digest = node.json("/v1/services")["services"][2]["digest"]
        .as_str()
        .unwrap()
        .to_owned();
    for word in ["kv 0.", "COMMAND", "INCRBY", "n=3 r=2 w=2", &digest] {
        assert!(said.contains(word), "{word}: {said}");
    }
}

#[test]
fn inspect_describes_built_in_guests_and_component_files() {
    let built_in = expect_success(&run(&["inspect", "kv"]));
    for word in [
        "kv 0.",
        "vnode:host@0.1.0",
        "sha256",
        "imports",
        "exports",
        "COMMAND",
        "SCAN",
    ] {
        assert!(built_in.contains(word), "{word}: {built_in}");
    }
    let component = tests::guest("ping");
    let file = json(&run(&[
        "--format",
        "json",
        "inspect",
        component.to_str().unwrap(),
    ]));
    assert_eq!(file["name"], "ping");
    assert_eq!(file["digest"].as_str().unwrap().len(), 64);
    assert_eq!(file["bytes"], std::fs::metadata(&component).unwrap().len());
    let commands = file["descriptor"]["commands"].as_array().unwrap();
    assert_eq!(commands[0]["name"], "PING");
    let folder = tempfile::tempdir().unwrap();
    let garbage = folder.path().join("garbage.wasm");
    std::fs::write(&garbage, "garbage").unwrap();
    for path in [garbage.to_str().unwrap(), "missing.wasm", "nobody"] {
        let said = expect_failure(&run(&["inspect", path]), 1);
        assert!(said.contains(path) && said.contains("\n  next: "), "{said}");
    }
}

#[test]
fn completions_are_generated_for_bash_zsh_and_fish() {
    for shell in ["bash", "zsh", "fish"] {
        let script = expect_success(&run(&["completions", shell]));
        assert!(
            script.contains("preflist") && script.contains("ring-size"),
            "{shell}"
        );
    }
    assert_eq!(run(&["completions", "nosh"]).status.code(), Some(2));
}

#[test]
fn a_project_can_be_created_from_every_template() {
    let folder = tempfile::tempdir().unwrap();
    let new = |args: &[&str]| finish(command().current_dir(folder.path()).arg("new").args(args));
    for template in ["entity", "web", "live", "kv", "counter", "ping", "empty"] {
        let name = format!("my-{template}");
        let said = expect_success(&new(&[&name, "--template", template]));
        assert!(
            said.contains("cargo test") && said.contains("host dev"),
            "{said}"
        );
        for file in [
            "Cargo.toml",
            "src/lib.rs",
            "tests/vnode.rs",
            "README.md",
            ".gitignore",
        ] {
            let path = folder.path().join(&name).join(file);
            let contents = std::fs::read_to_string(&path).unwrap();
            assert!(!contents.contains("{{"), "{}", path.display());
        }
        let said = expect_failure(&new(&[&name]), 1);
        assert!(said.contains("nothing was written"), "{said}");
    }
    for name in ["1a", "A", "fn", "a b", "../up"] {
        expect_failure(&new(&[name]), 2);
    }
    let made = std::fs::read_dir(folder.path()).unwrap().count();
    assert_eq!(made, 7);
}

#[test]
fn the_help_and_version_flags_exit_successfully() {
    for args in [
        &["--help"][..],
        &["-h"],
        &["run", "--help"],
        &["call", "--help"],
        &["help", "ring"],
    ] {
        let said = expect_success(&run(args));
        assert!(said.contains("Usage:"), "{args:?}: {said}");
    }
    assert!(expect_success(&run(&["--version"])).starts_with("host 0."));
    assert!(
        expect_success(&run(&["--help"]))
            .contains("Exit codes: 0 ok, 1 failed, 2 usage, 3 unhealthy")
    );
}

#[test]
fn every_stable_cli_subcommand_accepts_the_help_flag() {
    let table: [&[&str]; 22] = [
        &["run"],
        &["new"],
        &["build"],
        &["dev"],
        &["inspect"],
        &["check"],
        &["call"],
        &["status"],
        &["cluster", "status"],
        &["ring"],
        &["ring", "show"],
        &["ring", "preflist"],
        &["ring", "partition"],
        &["guest", "show"],
        &["vnode", "list"],
        &["vnode", "show"],
        &["node", "drain"],
        &["bench"],
        &["bench", "run"],
        &["bench", "compare"],
        &["bench", "plot"],
        &["completions"],
    ];
    for words in table {
        expect_success(&run(&[words, &["--help"][..]].concat()));
    }
}

#[test]
fn a_closed_stdout_pipe_is_not_an_error() {
    let node = Node::in_memory();
    let mut child = command()
        .args(["-e", &format!("http://{}", node.http), "vnode", "list"])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{}",
        text(&output)
    );
}
