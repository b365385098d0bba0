//! Who may read and use the history of a service, and what it never holds.

use tests::resp::Reply;
use tests::text;

use super::User;
use crate::strong::{deploy, in_memory};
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
