//! Tests users whose access is restricted to certain services, keys or channels.

use tests::resp::Reply;
use tests::{Node, arg, guest};

use super::User;

#[test]
fn a_restricted_user_can_access_only_its_own_keys_and_channels() {
    let node = Node::in_memory();
    let admin = User::first(&node);
    admin.must(&node, &format!("service deploy {}", arg(&guest("badge"))));
    let app = admin.add(
        &node,
        "app",
        "--role write --service kv --service badge --prefix a:",
    );
    for (command, is_allowed) in [
        ("SET a:1 v", true),
        ("SET b:1 v", false),
        ("MGET a:1 a:2", true),
        ("MGET a:1 b:1", false),
        ("MSET a:2 v b:1 v", false),
        ("INCR a:1", false),
        ("KEYS a:*", false),
        ("SCAN 0", false),
        ("CLEAR", false),
        ("VNODE.TRACE GET a:1", true),
        ("VNODE.WITH R 1 -- VNODE.TRACE GET b:1", false),
        ("VNODE.REPLICAS a:1 SERVICE kv", true),
        ("VNODE.REPLICAS b:1 SERVICE kv", false),
        ("VNODE.REPLICAS a:1 SERVICE counter", false),
        ("WATCH a:1 b:1", false),
        ("PUBLISH a:news x", true),
        ("PUBLISH news x", false),
        ("SUBSCRIBE a:news news", false),
        ("PSUBSCRIBE a:*", true),
        ("PSUBSCRIBE a*", false),
    ] {
        let reply = app.resp(&node).run(command);
        assert_eq!(
            matches!(reply, Reply::Error(_)),
            !is_allowed,
            "{command}: {reply:?}"
        );
        assert_eq!(
            reply.is_error("NOPERM"),
            !is_allowed,
            "{command}: {reply:?}"
        );
    }
    assert_eq!(
        admin.resp(&node).run("KEYS"),
        Reply::Array(vec!["a:1".into()])
    );

    let mut client = app.resp(&node);
    client.run("MULTI");
    client.run("SIGN a:{t}");
    assert!(client.run("SIGN b:{t}").is_error("NOPERM"));
    assert!(client.run("EXEC").is_error("EXECABORT"));

    for (request, body, status) in [
        (
            "POST /v1/services/kv/commands/get",
            r#"{"args": ["a:1"]}"#,
            200,
        ),
        (
            "POST /v1/services/kv/commands/get",
            r#"{"args": ["b:1"]}"#,
            403,
        ),
        (
            "POST /v1/services/kv/commands/keys",
            r#"{"stream": true}"#,
            403,
        ),
        ("GET /v1/subscribe?pattern=a:*", "", 200),
        ("GET /v1/subscribe?channel=a:1&channel=b", "", 403),
        ("GET /v1/services/kv/shadow", "", 403),
        ("GET /v1/events", "", 403),
    ] {
        assert_eq!(
            app.http(&node, request, body).status(),
            status,
            "{request} {body}"
        );
    }
}

#[test]
fn a_deploy_user_can_change_only_its_own_services_and_read_users_cannot_see_secrets() {
    let node = Node::in_memory();
    let admin = User::first(&node);
    let ci = admin.add(&node, "ci", "--role deploy --service badge");
    let reader = admin.add(&node, "reader", "--role read");
    ci.must(
        &node,
        &format!("service deploy {} --set key=hunter2", arg(&guest("badge"))),
    );
    ci.refused(
        &node,
        &format!("service deploy {}", arg(&guest("dice"))),
        "NOPERM",
    );
    ci.refused(&node, "service remove kv", "NOPERM");
    ci.refused(
        &node,
        "service set badge --allow-http http://127.0.0.1:1/",
        "requires the admin role",
    );
    assert!(ci.must(&node, "service show badge").contains("hunter2"));
    for path in ["GET /v1/services", "GET /v1/services/badge"] {
        let shown = reader.http(&node, path, "").rest();
        assert!(
            shown.contains(r#""key":"(hidden)""#) && !shown.contains("hunter2"),
            "{shown}"
        );
    }
    assert!(!node.terminate().printed.contains("hunter2"));
}

#[test]
fn the_last_admin_cannot_be_removed_unless_access_control_is_turned_off() {
    let node = Node::in_memory();
    User::ANONYMOUS.refused(
        &node,
        "user add app --role write --password-stdin",
        "must be an admin",
    );
    let admin = User::first(&node);
    admin.add(&node, "app", "--role write");
    for (words, reason) in [
        (
            "user add app --role read --password-stdin",
            "exists already",
        ),
        (
            "user add other --role admin --service kv --password-stdin",
            "cannot be limited",
        ),
        (
            "user add a/b --role read --password-stdin",
            "a user name must have",
        ),
        ("user set root --role read", "must keep one"),
        ("user remove root", "must keep one"),
        ("user token other", "there is no user other"),
    ] {
        admin.refused(&node, words, reason);
    }
    admin.must(&node, "user remove app");
    admin.refused(&node, "user remove root", "--disable-access-control");
    admin.must(&node, "user remove root --disable-access-control");
    assert_eq!(node.client().run("SET k v"), Reply::ok());
}

#[test]
fn a_user_limited_to_a_prefix_reaches_no_other_key_through_scripts_patterns_or_streams() {
    let cluster = tests::Cluster::of_redis(1, "single", &["--storage", "memory"]);
    let node = cluster.node(1);
    let admin = User::first(node);
    let mut limited = admin
        .add(node, "app", "--role write --service redis --prefix a:")
        .resp(node);
    let refused = [
        "EVAL return 1 a:1",
        "FCALL f 0",
        "FUNCTION FLUSH",
        "SCRIPT FLUSH",
        "SORT a:1 GET b:*",
        "SORT a:1 STORE b:1",
        "GEORADIUS a:1 0 0 1 m STORE b:1",
        "XREAD STREAMS a:1 b:1 0 0",
        "XREADGROUP GROUP STREAMS me STREAMS b:1 >",
        "XINFO STREAM b:1",
        "XGROUP CREATE b:1 g 0 MKSTREAM",
        "OBJECT ENCODING b:1",
        "BITOP OR a:1 b:1",
        "SWAPDB 0 1",
        "CONFIG SET maxmemory 1",
    ];
    for command in refused {
        assert!(limited.run(command).is_error("NOPERM"), "{command}");
    }
    for command in [
        "SELECT 1",
        "XADD a:1 * k v",
        "XREAD STREAMS a:1 0",
        "SORT a:2",
    ] {
        assert!(
            !matches!(limited.run(command), Reply::Error(_)),
            "{command}"
        );
    }
}
