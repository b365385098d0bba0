//! Tests logins, failed logins and the revocation of credentials.

use tests::resp::Reply;
use tests::{Node, Starter, arg, eventually, guest};

use super::{Exchange, User};

#[test]
fn every_form_of_auth_and_hello_logs_in_and_no_password_or_token_is_logged() {
    let node = Starter::three(&["--storage", "memory", "--log", "debug"]).start();
    let admin = User::first(&node);
    let default = admin.add(&node, "default", "--role read");
    for (login, user) in [
        (format!("AUTH root {}", admin.password), "root"),
        (format!("AUTH {}", admin.token), "root"),
        (format!("AUTH root {}", admin.token), "root"),
        (
            format!("HELLO 3 SETNAME x AUTH root {}", admin.password),
            "root",
        ),
        (format!("AUTH {}", default.password), "default"),
    ] {
        let mut client = node.client();
        // The login is pipelined with other commands, as client libraries do.
        let replies =
            client.pipeline(&[&login, "CLIENT INFO", "RESET", "PING"].map(tests::resp::line));
        assert!(
            replies[1].text().contains(&format!(" user={user} ")),
            "{replies:?}"
        );
        assert!(replies[3].is_error("NOAUTH"), "{replies:?}");
    }
    let mut client = default.resp(&node);
    for wrong in [
        "AUTH root wrong".to_owned(),
        format!("HELLO 3 AUTH {} root", admin.password),
        format!("AUTH root {}", default.token),
    ] {
        assert!(client.run(&wrong).is_error("WRONGPASS"), "{wrong}");
        assert!(
            client.run("SET k v").is_error("NOPERM"),
            "a failed login must not change the connection's user"
        );
    }
    assert!(admin.resp(&node).run("CLIENT KILL USER default").int() >= 1);
    assert_eq!(client.try_reply(), None);

    let shown = admin.must(&node, "user list") + &admin.must(&node, "--format json user list");
    let printed = node.terminate().printed;
    for secret in [
        &admin.password,
        &admin.token,
        &default.password,
        &default.token,
        "argon2",
    ] {
        assert!(
            !printed.contains(secret) && !shown.contains(secret),
            "{secret}"
        );
    }
    let audit = printed
        .lines()
        .filter(|line| line.contains(r#""target":"audit""#));
    let audit: Vec<serde_json::Value> = audit
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let has = |field: &str, value: &str| {
        audit
            .iter()
            .any(|line| line["user"] == "root" && line[field] == value)
    };
    assert!(has("path", "/v1/users/default/tokens"), "{audit:?}");
    assert!(
        has("command", "client|kill") && has("message", "login failed"),
        "{audit:?}"
    );
}

#[test]
fn failed_logins_are_throttled_across_listeners() {
    let node = Node::in_memory();
    let admin = User::first(&node);
    let app = admin.add(&node, "app", "--role read");
    let mut client = node.client();
    eventually("RESP logins to be throttled", || {
        client.run("AUTH app wrong").is_error("BUSY").then_some(())
    });
    eventually("dashboard logins to be throttled", || {
        let mut login = User::ANONYMOUS.http(&node, "POST /v1/session", r#"{"user": "app"}"#);
        (login.status() == 429).then_some(())
    });
    assert_eq!(
        app.http(&node, "GET /v1/status", "").status(),
        200,
        "token logins must not be throttled"
    );
    assert_eq!(
        admin.resp(&node).run("SET k v"),
        Reply::ok(),
        "other users must not be throttled"
    );
    let metrics = app.http(&node, "GET /metrics", "").rest();
    assert!(
        metrics.contains(r#"vnode_access_logins_total{outcome="throttled"} 2"#),
        "{metrics}"
    );
}

#[test]
fn revoking_credentials_closes_the_connections_and_streams_that_use_them() {
    let node = Node::in_memory();
    let mut anonymous = node.client();
    anonymous.run("SUBSCRIBE news");
    let admin = User::first(&node);
    assert_eq!(anonymous.try_reply(), None);

    admin.must(&node, &format!("service deploy {}", arg(&guest("badge"))));
    let app = admin.add(&node, "app", "--role write");
    let [mut subscriber, mut waiter, mut idle] = [(); 3].map(|()| app.resp(&node));
    subscriber.run("SUBSCRIBE news");
    waiter.send(&tests::resp::line("AWAIT k"));
    let mut by_token = node.client();
    assert_eq!(by_token.call(&["AUTH", &app.token]), Reply::ok());
    let mut stream = app.http(&node, "GET /v1/subscribe?channel=news", "");
    assert_eq!(stream.status(), 200);
    let mut waiting = app.http(
        &node,
        "POST /v1/services/badge/commands/await",
        r#"{"args": ["k"]}"#,
    );

    admin.must(&node, "user revoke app");
    assert_eq!(by_token.try_reply(), None);
    assert_eq!(waiting.status(), 401);
    assert!(
        !stream.rest().ends_with("0\r\n\r\n"),
        "a revoked stream must not look like a complete response"
    );
    assert_eq!(
        idle.run("SET k v"),
        Reply::ok(),
        "revoking tokens must not affect password logins"
    );

    admin.must(&node, "user set app --role read");
    assert!(waiter.try_reply().is_none_or(|reply| reply.is_error("ERR")));
    for mut client in [subscriber, waiter, idle] {
        assert_eq!(client.try_reply(), None);
    }
}

#[test]
fn a_dashboard_session_lasts_until_logout_or_revocation() {
    let node = Node::in_memory();
    assert_eq!(node.json("/v1/session")["access_control"], false);
    let admin = User::first(&node);
    let app = admin.add(&node, "app", "--role read");
    let log_in = || {
        let body = format!(r#"{{"user": "app", "password": "{}"}}"#, app.password);
        let response = User::ANONYMOUS
            .http(&node, "POST /v1/session", &body)
            .rest();
        assert!(
            response.contains("; HttpOnly; SameSite=Strict"),
            "{response}"
        );
        let cookie = response
            .split("set-cookie: ")
            .nth(1)
            .unwrap()
            .split(';')
            .next()
            .unwrap();
        format!("cookie: other=1; {cookie}\r\n")
    };
    let send = |cookie: &str, request| Exchange::begin(&node, request, cookie, "");
    let (first, second) = (log_in(), log_in());
    assert_eq!(send(&first, "GET /v1/session").json()["user"], "app");
    assert_eq!(send(&first, "GET /v1/users").status(), 403);
    assert_eq!(send(&first, "DELETE /v1/session").status(), 200);
    assert_eq!(send(&first, "GET /v1/status").status(), 401);
    assert_eq!(send(&second, "GET /v1/status").status(), 200);
    admin.must(&node, "user remove app");
    assert_eq!(send(&second, "GET /v1/status").status(), 401);
}

#[test]
fn user_accounts_survive_a_crash_and_a_forgotten_password_can_be_reset() {
    let folder = tempfile::tempdir().unwrap();
    let start = |flags: &[&str]| {
        Starter::three(flags)
            .data(&folder.path().join("data"))
            .start()
    };
    let mut node = start(&[]);
    let mut admin = User::first(&node);
    node.kill();
    let node = start(&[]);
    assert!(node.client().run("GET k").is_error("NOAUTH"));
    User::ANONYMOUS.refused(&node, "user set root --password-stdin", "NOAUTH");
    admin.resp(&node);
    node.terminate();

    let node = start(&["--recover-users"]);
    assert_eq!(node.get("/v1/status").0, 401);
    admin.password = "another".into();
    let changed = User::ANONYMOUS.cli(&node, "user set root --password-stdin", &admin.password);
    assert!(tests::text(&changed).contains("restart the node without --recover-users"));
    admin.resp(&node);
}

#[test]
fn the_load_generator_authenticates_when_access_control_is_on() {
    let node = Node::in_memory();
    let app = User::first(&node).add(&node, "app", "--role write --service kv");
    let folder = tempfile::tempdir().unwrap();
    let report = folder.path().join("report");
    app.must(
        &node,
        &format!(
            "bench run --duration 1s --keys 10 --workers 2 --out {}",
            arg(&report)
        ),
    );
    assert!(app.resp(&node).run("DBSIZE").int() > 0);
}

#[test]
fn a_password_in_the_endpoint_url_is_used_to_log_in_and_is_never_printed() {
    let mut node = Node::in_memory();
    let admin = User::first(&node);
    let endpoint = format!("http://root:{}@{}", admin.password, node.http);
    let list = || tests::finish(tests::command().args(["user", "list", "-e", &endpoint]));
    assert!(list().status.success());
    node.kill();
    let said = tests::text(&list());
    assert!(
        said.contains("no node answers") && !said.contains(&admin.password),
        "{said}"
    );
}
