//! Tests with guests that fail before their first command.

use crate::guests::{beside_kv, liar};
use tests::resp::Reply;

/// Asserts that a node fails to start if its `liar` guest has the fault named by `promise`. The
/// error must contain all `words`.
fn does_not_load(promise: &str, words: &[&str]) {
    let guest = liar(promise);
    let data = guest.folder().join("data");
    let node = [
        "--port",
        "0",
        "--data",
        tests::arg(&data),
        "--vnode",
        guest.arg(),
    ];
    for args in [&node[..], &["inspect", guest.arg()]] {
        let output = tests::run(args);
        let text = tests::text(&output);
        assert_eq!(output.status.code(), Some(1), "{promise}: {text}");
        let first = text.lines().next().unwrap_or_default();
        assert!(first.starts_with("error: "), "{promise}: {text}");
        for word in words {
            assert!(
                first.contains(word),
                "{promise}: {word:?} is not in: {text}"
            );
        }
        assert!(!data.exists(), "{promise}: a data directory was created");
    }
}

#[test]
fn guest_whose_describe_function_fails_is_rejected_with_the_cause() {
    does_not_load(
        "describe-trap",
        &["failed in describe", "describe on purpose"],
    );
    does_not_load("describe-loop", &["failed in describe", "budget"]);
}

#[test]
fn invalid_guest_descriptor_is_rejected_and_the_error_names_the_field() {
    for (promise, words) in [
        ("no-commands", &["must have 1 to 256 commands", "has 0"][..]),
        ("many-commands", &["must have 1 to 256 commands", "has 300"]),
        ("bad-name", &["service name", "\"no name\""]),
        ("huge-name", &["service name", "\"\""]),
        ("host-name", &["\"Vnode\"", "the host's own"]),
        ("twice", &["GET", "twice"]),
        ("no-keys", &["GET", "keys"]),
        ("arity-zero", &["GET", "arity 0"]),
        ("schema", &["schema-reads-from 9", "schema-writes 1"]),
    ] {
        does_not_load(promise, words);
    }
}

#[test]
fn guest_init_failure_is_reported_to_clients_and_does_not_affect_other_services() {
    for (promise, why) in [
        ("init-trap", "init on purpose"),
        ("init-refuse", "the moon is in the wrong place"),
        ("init-loop", "budget"),
    ] {
        let guest = liar(promise);
        // Use a short command budget, because each attempt to start a vnode whose `init` loops uses
        // up the whole budget.
        let node = beside_kv(guest.path(), &["--command-budget", "500ms"]);
        let mut client = node.client();
        for call in ["LIAR.SET key value", "LIAR.GET key", "LIAR.LIST"] {
            let reply = client.run(call);
            assert!(reply.is_error("ERR"), "{promise}: {call}: {reply:?}");
            for word in ["does not start", "liar", why] {
                assert!(reply.text().contains(word), "{promise}: {call}: {reply:?}");
            }
        }
        assert_eq!(client.run("KV.SET key value"), Reply::ok());
        assert_eq!(client.run("KV.GET key"), "value".into());
        assert_eq!(node.get("/healthz").0, 200);
        assert_eq!(node.get("/readyz").0, 503, "{promise}");
        let ended = node.terminate();
        assert_eq!(ended.status.code(), Some(0), "{promise}");
    }
}

#[test]
fn a_vnode_that_failed_to_start_is_restarted_even_if_no_command_arrives() {
    let guest = liar("init-refuse");
    let node = beside_kv(guest.path(), &[]);
    tests::eventually("the vnode to be restarted", || {
        let view = node.json("/v1/vnodes");
        let mut vnodes = view["vnodes"].as_array()?.iter();
        vnodes
            .any(|vnode| vnode["restarts"].as_u64() > Some(0))
            .then_some(())
    });
}
