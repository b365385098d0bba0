//! Tests guest replies that violate the contract, over both the batch and the typed interface. Such
//! a reply never reaches a client, and the command's writes are discarded.

use crate::guests::{beside_kv, liar};
use tests::eventually;
use tests::resp::{Client, Reply, line};

/// Starts a node with the `kv` guest and a `liar` guest that has the fault named by `promise`.
/// Calls `ask` with a client of that node, and asserts that the `kv` service is unaffected.
fn with_liar(promise: &str, ask: impl FnOnce(&mut Client)) {
    let guest = liar(promise);
    let node = beside_kv(guest.path(), &["--coverage-timeout", "3s"]);
    let client = &mut node.client();
    assert_eq!(client.run("KV.SET key neighbour"), Reply::ok());
    ask(client);
    assert_eq!(client.run("KV.GET key"), "neighbour".into(), "{promise}");
    assert_eq!(client.run("KV.KEYS"), ["key"].into(), "{promise}");
}

/// Asserts that the reply is an error with this code that contains `word`.
fn fails(reply: &Reply, code: &str, word: &str) {
    assert!(
        reply.is_error(code) && reply.text().contains(word),
        "{code} {word}: {reply:?}"
    );
}

#[test]
fn fault_injection_guest_works_normally_when_no_fault_is_enabled() {
    with_liar("honest", |client| {
        assert_eq!(client.run("LIAR.SET key value"), Reply::ok());
        assert_eq!(client.run("LIAR.GET key"), "value".into());
        assert_eq!(client.run("LIAR.GET none"), Reply::Nil);
        for value in ["a", "c", "b"] {
            assert_eq!(client.run(&format!("LIAR.ADD most {value}")), Reply::ok());
        }
        assert_eq!(client.run("LIAR.GET most"), "c".into());
        assert_eq!(client.run("LIAR.LIST").items().len(), 2);
    });
}

#[test]
fn host_falls_back_to_the_typed_interface_after_malformed_batch_results() {
    for promise in [
        "packed-trap",
        "packed-empty",
        "packed-noise",
        "packed-few",
        "packed-cut",
        "packed-many",
        "packed-lengths",
        "packed-effects",
        "packed-never",
    ] {
        with_liar(promise, |client| {
            for n in 0..3 {
                assert_eq!(
                    client.run(&format!("LIAR.SET key {n}")),
                    Reply::ok(),
                    "{promise}"
                );
                assert_eq!(
                    client.run("LIAR.GET key"),
                    Reply::from(n.to_string().as_str()),
                    "{promise}"
                );
            }
        });
    }
}

#[test]
fn batch_interface_reply_that_is_not_exactly_one_resp_value_is_reported_as_a_trap() {
    for promise in ["packed-resp", "packed-resp-two", "packed-resp-cut"] {
        with_liar(promise, |client| {
            assert_eq!(client.run("LIAR.SET key value"), Reply::ok(), "{promise}");
            fails(&client.run("LIAR.GET key"), "GUESTTRAP", "contract");
            assert_eq!(client.run("LIAR.SET key value"), Reply::ok(), "{promise}");
        });
    }
}

/// Returns 64 copies of `command`, each with a different key in place of `*`. That many keys reach
/// every partition.
fn for_all(command: &str) -> Vec<Vec<u8>> {
    let keys = (0..64).map(|key| line(&command.replace('*', &format!("key{key}"))));
    keys.collect()
}

#[test]
fn stateless_guest_serves_several_vnodes_in_one_call() {
    let guest = liar("shared");
    let node = beside_kv(guest.path(), &[]);
    let mut client = node.client();
    eventually("a call for several vnodes", || {
        let counts = client.pipeline(&for_all("LIAR.GET *"));
        let shared = counts.iter().any(|count| matches!(count, Reply::Int(2..)));
        shared.then_some(())
    });
    let printed = node.terminate().printed;
    let mut lines = printed
        .lines()
        .filter(|line| line.contains("counts vnodes"));
    assert!(lines.any(|line| line.contains("several")), "{printed}");
    with_liar("honest", |client| {
        assert_eq!(
            client.pipeline(&for_all("LIAR.SET * v")),
            vec![Reply::ok(); 64]
        );
    });
}

#[test]
fn only_the_faulty_vnode_is_penalised_when_a_multi_vnode_guest_call_fails() {
    for promise in ["shared-trap", "shared-loop", "shared-noise", "shared-few"] {
        let guest = liar(promise);
        let node = beside_kv(guest.path(), &[]);
        let client = &mut node.client();
        let mut commands = for_all(&format!("LIAR.SET * {promise}"));
        commands.insert(40, line("LIAR.SET bad luck"));
        assert_eq!(
            client.pipeline(&commands),
            vec![Reply::ok(); 65],
            "{promise}"
        );
        let read = client.pipeline(&for_all("LIAR.GET *"));
        assert_eq!(read, vec![Reply::from(promise); 64]);
        // Only the faulty vnode may record a trap or a time budget overrun, because a vnode is
        // penalised for either.
        let vnodes = node.json("/v1/vnodes");
        let failed = |vnode: &&serde_json::Value| vnode["traps"] != 0 || vnode["overruns"] != 0;
        let vnodes = vnodes["vnodes"].as_array().expect("a list").iter();
        assert_eq!(vnodes.filter(failed).count(), 1, "{promise}");
    }
}

#[test]
fn last_write_to_a_key_within_a_batched_command_wins() {
    with_liar("packed-again", |client| {
        for (key, value) in [
            ("a", "x"),
            ("a", "y"),
            ("b", "gone"),
            ("c", "z"),
            ("c", "gone"),
        ] {
            assert_eq!(client.run(&format!("LIAR.SET {key} {value}")), Reply::ok());
        }
        assert_eq!(client.run("LIAR.GET a"), "y".into());
        assert_eq!(client.run("LIAR.GET b"), Reply::Nil);
        assert_eq!(client.run("LIAR.GET c"), Reply::Nil);
        assert_eq!(client.run("LIAR.LIST"), Reply::Array(vec!["a".into()]));
    });
}

#[test]
fn batched_writes_to_undeclared_keys_or_from_read_commands_are_rejected() {
    with_liar("packed-undeclared", |client| {
        fails(
            &client.run("LIAR.SET key value"),
            "GUESTTRAP",
            "key that the command does not declare",
        );
        assert_eq!(client.run("LIAR.GET key"), Reply::Nil);
    });
    with_liar("packed-read-writes", |client| {
        fails(&client.run("LIAR.GET key"), "ERR", "does not write");
        assert_eq!(client.run("LIAR.LIST"), Reply::Array(vec![]));
    });
    with_liar("packed-code", |client| {
        assert_eq!(
            client.run("LIAR.SET key value"),
            Reply::Error("ERR first +second".into())
        );
    });
}

#[test]
fn a_guest_reply_that_is_not_exactly_one_valid_value_is_reported_as_a_trap() {
    for promise in ["two-values", "no-value", "line-break", "deep", "big-array"] {
        with_liar(promise, |client| {
            assert_eq!(client.run("LIAR.SET key value"), Reply::ok(), "{promise}");
            fails(&client.run("LIAR.GET key"), "GUESTTRAP", "contract");
            assert_eq!(client.run("LIAR.LIST"), ["key"].into(), "{promise}");
        });
    }
}

#[test]
fn invalid_result_page_from_a_guest_fails_only_that_coverage_command() {
    with_liar("list-half", |client| {
        fails(&client.run("LIAR.LIST"), "GUESTTRAP", "contract");
    });
    with_liar("list-writes", |client| {
        assert_eq!(client.run("LIAR.SET key value"), Reply::ok());
        fails(&client.run("LIAR.LIST"), "ERR", "does not write");
        assert_eq!(client.run("LIAR.GET key"), "value".into());
    });
    with_liar("same-cursor", |client| {
        let reply = client.run("LIAR.LIST");
        assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
    });
}
