//! Who may read and use the history of a service, and what it never holds.

use tests::resp::Reply;
use tests::text;

use super::User;
use crate::strong::{deploy, in_memory, retry};
use crate::web::{assert_has, cluster_of, host};

#[test]
fn the_history_follows_roles_and_key_prefixes() {
    let cluster = cluster_of(1, "wallet", &in_memory());
    let node = cluster.node(1);
    deploy(node, "courier", &[]);
    host(node, "service set courier --history 1h");
    let root = User::first(node);
    let reader = root.add(node, "reader", "--role read");
    let ann = root.add(node, "ann", "--role write --prefix ann");
    let other = root.add(node, "other", "--role deploy --service wallet");
    for key in ["ann", "bob"] {
        assert_eq!(
            root.resp(node).run(&format!("NOTE {key} of-{key}")),
            Reply::ok()
        );
    }
    root.resp(node).run("SEND ann bob");
    let all = reader.must(node, "changes courier");
    assert!(all.contains("of-bob") && all.contains("by root"), "{all}");
    let own = ann.must(node, "changes courier");
    assert!(
        own.contains("of-ann") && !own.contains("of-bob") && !own.contains("{ann}"),
        "{own}"
    );
    assert_has(&ann.must(node, "entity history courier ann"), "of-ann");
    for path in ["entity?tag=bob", "entity/history?tag=bob"] {
        let seen = ann
            .http(node, &format!("GET /v1/services/courier/{path}"), "")
            .rest();
        assert!(!seen.contains("of-bob"), "{seen}");
    }
    for path in ["changes", "entity?tag=bob", "entity/history?tag=bob"] {
        let request = format!("GET /v1/services/courier/{path}");
        assert_eq!(other.http(node, &request, "").status(), 403, "{path}");
    }
    for user in [&reader, &ann, &other] {
        for request in [
            "POST /v1/services/courier/entity/restore",
            "POST /v1/services/courier/entity/erase",
            "POST /v1/services/courier/history/read",
            "PATCH /v1/services/courier/history",
        ] {
            assert_eq!(user.http(node, request, "{}").status(), 403, "{request}");
        }
    }
}

#[test]
fn sensitive_arguments_never_reach_the_history() {
    let cluster = cluster_of(1, "desk", &in_memory());
    let node = cluster.node(1);
    host(node, "service set desk --history 1h");
    for _ in 0..2 {
        assert!(!node.client().run("UNLOCK a hunter2").is_error(""));
    }
    let file = tests::guest("desk");
    for words in [
        &["changes", "desk"][..],
        &["entity", "history", "desk", "a"],
        &["entity", "show", "desk", "a"],
        &["guest", "replay", tests::arg(&file)],
    ] {
        let shown = text(&node.cli(&[&["--format", "json"], words].concat()));
        assert!(
            shown.contains("UNLOCK") && !shown.contains("hunter2"),
            "{shown}"
        );
    }
}

#[test]
fn a_message_is_recorded_without_arguments_unless_its_command_is_known_not_to_be_sensitive() {
    let cluster = cluster_of(1, "courier", &in_memory());
    let node = cluster.node(1);
    host(node, "service set courier --history 1h");
    host(node, "effects pause courier");
    retry(node, "TELL a desk UNLOCK a hunter2");
    deploy(node, "desk", &[]);
    retry(node, "TELL b desk UNLOCK b hunter2");
    retry(node, "TELL c desk ADD c 4711");
    // TELL's own arguments are not sensitive, so only its effects are checked.
    let feed = node.json("/v1/services/courier/changes");
    let changes = feed["changes"].as_array().unwrap();
    let effects = String::from_iter(changes.iter().map(|one| one["effects"].to_string()));
    assert!(
        effects.contains("4711") && !effects.contains("hunter2"),
        "{effects}"
    );
    let withheld = |tag| {
        changes
            .iter()
            .any(|one| one["tag"] == tag && one["withheld"] == true)
    };
    assert_eq!(["a", "b", "c"].map(withheld), [true, true, false]);
}

#[test]
fn a_user_with_key_prefixes_does_not_see_the_text_of_a_script() {
    let cluster = crate::redis::single(1);
    let node = cluster.node(1);
    host(node, "service set redis --history 1h");
    let root = User::first(node);
    let ann = root.add(node, "ann", "--role read --prefix ann");
    let script = "redis.call('SET', KEYS[1], 'own'); return redis.call('SET', 'bob', 'of-bob')";
    assert_eq!(
        root.resp(node).call(&["EVAL", script, "1", "ann"]),
        Reply::ok()
    );
    let seen = ann.must(node, "--format json changes redis");
    assert!(seen.contains("EVAL") && !seen.contains("of-bob"), "{seen}");
}
