//! The web listener: routes, mounts, CORS, TLS, and its limits on hostile clients.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::json;
use tests::site::Site;
use tests::{Node, PATIENCE, Starter, arg, eventually, finish, guest, text, tool};

use super::{assert_has, desk, host};
use crate::overload::problem;
use crate::strong::{deploy, in_memory};

/// Sends bytes, and returns all that comes back until the connection closes.
fn exchange(site: &Site, request: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(site.address()).unwrap(), Vec::new());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    // The listener may close the connection before it has read everything.
    drop(stream.write_all(request.as_bytes()));
    if let Err(error) = stream.read_to_end(&mut answer) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn the_listener_opens_with_the_first_application_and_has_no_admin_routes() {
    let node = Node::in_memory();
    assert_eq!(node.json("/v1/web")["url"], json!(null));
    assert_has(
        &deploy(&node, "desk", &[]),
        "/ (6 routes, 11 public commands, 0 files)",
    );
    let site = Site::of(&node);
    for path in [
        "/",
        "/metrics",
        "/v1/status",
        "/healthz",
        "/_vnode/",
        "/_vnode/call/desk",
    ] {
        assert_eq!(site.get(path).status, 404, "{path}");
    }
    assert_eq!(
        node.metric(r#"vnode_web_responses_total{status="4xx"}"#),
        Some(6.0)
    );
    host(&node, "service remove desk");
    assert_eq!(site.get("/counters/a").status, 404);
}

#[test]
fn a_taken_default_port_is_reported_until_it_is_free() {
    let port = Starter::reserve_ports();
    let taken = TcpListener::bind(("127.0.0.1", port + 3)).unwrap();
    let (file, port) = (guest("desk"), port.to_string());
    let flags = [&["--vnode", arg(&file), "--port", &port], &in_memory()[..]].concat();
    let node = Starter::new(&flags).own_ports().start();
    assert_has(&problem(&node, "web_unavailable").unwrap(), "--web");
    let address = taken.local_addr().unwrap();
    drop(taken);
    assert_eq!(Site::of(&node).address(), address);
    assert_eq!(problem(&node, "web_unavailable"), None);
}

#[test]
fn a_route_sees_the_request_and_sets_status_headers_and_cookies() {
    let (_node, site) = desk(&[]);
    let with_cookie = site
        .with("cookie", "x=1; flavour=a%3B%20b")
        .with("x-forwarded-for", "192.0.2.1");
    let response = with_cookie.send("POST /echo/a%20b/c?d=%C3%A9", "body");
    let seen = json!({"rest": "a b/c", "query": {"d": "é"}, "bytes": 4, "cookie": "a; b", "client": "127.0.0.1"});
    assert_eq!((response.status, response.json()), (202, seen));
    assert_has(
        response.header("set-cookie"),
        "flavour=a%3B%20b; Max-Age=60",
    );
    let local = site.with("origin", &site.url).send("POST /echo/a", "");
    assert_eq!(
        [response, local].map(|one| one.header("set-cookie").contains("Secure")),
        [true, false]
    );
    let long = format!("POST /echo/{}", "a".repeat(2000));
    let compressed = site.with("accept-encoding", "gzip").send(&long, "");
    assert!(compressed.header("content-encoding") == "gzip" && compressed.text.len() < 1000);
    assert_eq!(site.send(&long, "").header("vary"), "Accept-Encoding");
    let head = site.send("HEAD /counters/a", "");
    assert_eq!(
        (head.status, head.header("content-length"), &*head.text),
        (200, "11", "")
    );
    let refused = site.send("DELETE /counters/a", "");
    assert_eq!(
        (refused.status, refused.header("allow")),
        (405, "GET, POST")
    );
    assert_eq!(site.get("/_vnode/call/desk/ADD").status, 405);
    assert_eq!(site.call("desk/ADD", &json!(["a"])).status, 400);
    let misspelt = site.call("desk/addOne", &json!(["a"]));
    assert_eq!(misspelt.status, 404);
    assert_has(&misspelt.text, "with underscores");
}

#[test]
fn clients_see_guest_errors_in_full_and_faults_only_as_a_request_id() {
    let (node, site) = desk(&[]);
    let fail = |how| site.call("desk/FAIL", &json!([how]));
    for (code, status) in [("GONE", 410), ("NOTFOUND", 404), ("SOLDOUT", 400)] {
        let response = fail(code);
        assert_eq!(
            (response.status, &response.json()["error"]["code"]),
            (status, &json!(code))
        );
    }
    for how in ["trap", "ERR"] {
        let response = fail(how);
        assert!(
            response.status == 500 && !response.text.contains("1234"),
            "{response:?}"
        );
        let id = response.json()["error"]["request_id"]
            .as_str()
            .unwrap()
            .to_owned();
        let logs = host(&node, "logs desk");
        assert!(
            logs.lines()
                .any(|line| line.contains(&id) && line.contains("1234")),
            "{logs}"
        );
    }
    assert_eq!(problem(&node, "requests_failing"), None);
    fail("ERR");
    let reported = problem(&node, "requests_failing").unwrap();
    assert!(reported.contains("3 recent requests to desk"), "{reported}");
}

#[test]
fn an_error_route_shapes_the_refusals_of_the_host_under_its_path() {
    let (node, site) = desk(&[]);
    deploy(&node, "conduit", &[]);
    for (request, status, start, (name, value)) in [
        (
            "GET /api/user",
            401,
            r#"{"errors":"#,
            ("www-authenticate", "Bearer"),
        ),
        ("PUT /api/tags", 405, r#"{"errors":"#, ("allow", "GET")),
        ("GET /api/none", 404, r#"{"errors":"#, ("allow", "")),
        ("GET /none", 404, r#"{"error":"#, ("allow", "")),
        ("GET /pages/a?b=c", 200, "text", ("b", "c")),
        // Without a query, this error route fails.
        ("GET /pages/a", 404, r#"{"error":"#, ("b", "")),
    ] {
        let response = site.send(request, "");
        assert_eq!(
            (response.status, response.header(name)),
            (status, value),
            "{request}"
        );
        assert_has(&response.text, start);
    }
}

#[test]
fn malformed_oversized_and_slow_requests_are_refused() {
    let (_node, site) = desk(&[
        "--request-read-timeout",
        "1s",
        "--web-body-bytes-max",
        "1KiB",
    ]);
    let request = |line: &str, rest: &str| {
        format!("{line} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{rest}")
    };
    let chunks = format!(
        "transfer-encoding: chunked\r\n\r\n{}",
        format!("200\r\n{:512}\r\n", "").repeat(3)
    );
    for (line, rest, status) in [
        ("GET /counters/../me", "\r\n", 400),
        ("GET /counters/%2e%2e", "\r\n", 400),
        ("GET /counters/a%0d%0ab", "\r\n", 400),
        ("GET /counters/a", "no colon\r\n\r\n", 400),
        (
            "GET /me",
            "authorization: a\r\nauthorization: b\r\n\r\n",
            400,
        ),
        (
            "GET /counters/a",
            &format!("big: {}\r\n\r\n", "x".repeat(33 << 10)),
            431,
        ),
        (
            "POST /echo/a",
            "content-length: 1\r\ncontent-length: 2\r\n\r\nab",
            400,
        ),
        ("POST /echo/a", "content-length: 99999999999\r\n\r\n", 413),
        ("POST /echo/a", &chunks, 413),
        ("POST /echo/a", "content-length: 10\r\n\r\nhalf", 408),
        (
            "GET /header?location=/a%0d%0aset-cookie:%20x=1",
            "\r\n",
            500,
        ),
        ("GET /header?content-length=1", "\r\n", 200),
    ] {
        let answer = exchange(&site, &request(line, rest));
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{line}: {answer}"
        );
        assert!(
            !answer.contains("set-cookie") && !answer.contains("content-length: 1\r"),
            "{answer}"
        );
    }
    for unfinished in ["", "GET /counters/a HTTP/1.1\r\nhost"] {
        assert!(!exchange(&site, unfinished).contains("200"));
    }
    assert_eq!(site.get("/counters/a").status, 200);
}

#[test]
fn each_address_behind_a_named_proxy_and_each_user_has_its_own_rate() {
    let (_node, site) = desk(&["--web-client-rate-max", "1", "--web-proxies", "127.0.0.0/8"]);
    let from = |host: u32| {
        site.with(
            "x-forwarded-for",
            &std::net::Ipv4Addr::from(0xc612_0000 + host).to_string(),
        )
    };
    let refused = eventually("a refusal", || {
        Some(from(0).get("/counters/a")).filter(|one| one.status != 200)
    });
    assert_eq!((refused.status, refused.header("retry-after")), (429, "1"));
    assert_eq!(
        from(1).send("POST /echo/a", "").json()["client"],
        "198.18.0.1"
    );

    let token = from(2).call("desk/TOKEN", &json!(["ada", 600])).json();
    let (token, mut hosts) = (token["value"].as_str().unwrap(), 3..);
    let mut refused = || {
        from(hosts.next().unwrap())
            .signed_in(token)
            .get("/me")
            .status
            == 429
    };
    eventually("the user to be refused", || refused().then_some(()));
}

#[test]
fn an_address_has_a_limited_number_of_connections() {
    let (node, site) = desk(&[
        "--web-client-connections-max",
        "2",
        "--request-read-timeout",
        "600s",
    ]);
    let open = [(); 2].map(|()| TcpStream::connect(site.address()).unwrap());
    eventually("both to be counted", || {
        (node.metric("vnode_web_connections") == Some(2.0)).then_some(())
    });
    eventually("the dashboard to show both", || {
        let stats = node.json("/v1/stats");
        (stats["samples"].as_array()?.last()?["clients"] == 2).then_some(())
    });
    assert_eq!(site.get("/counters/a").status, 429);
    drop(open);
    eventually("room for a connection", || {
        (site.get("/counters/a").status == 200).then_some(())
    });
}

#[test]
fn other_origins_are_refused_until_the_service_names_them() {
    let (node, site) = desk(&[]);
    let from = |origin| {
        site.with("origin", origin)
            .with("sec-fetch-site", "cross-site")
    };
    let preflight = |origin| {
        let asking = from(origin).with("access-control-request-method", "GET");
        asking
            .with("access-control-request-headers", "authorization")
            .send("OPTIONS /me", "")
    };
    let (app, other, allow) = (
        "https://app.example",
        "https://other.example",
        "access-control-allow-origin",
    );
    assert_eq!(preflight(app).status, 403);
    assert_eq!(from(app).get("/counters/a").header(allow), "");
    assert_eq!(from(app).send("POST /counters/a", "").status, 403);
    assert!(!from(app).send("POST /webhook", "").text.contains("--cors"));
    // Over plain HTTP, a browser sends only the origin.
    assert_eq!(
        site.with("origin", app).send("POST /counters/a", "").status,
        403
    );
    assert_eq!(
        site.with("origin", &site.url)
            .send("POST /counters/b", "")
            .status,
        200
    );

    node.refuses(
        &["service", "set", "desk", "--cors", "app.example"],
        &["is not an origin"],
    );
    host(&node, "service set desk --cors https://App.example/");
    let allowed = preflight(app);
    assert_eq!((allowed.status, allowed.header(allow)), (204, app));
    assert_eq!(
        allowed.header("access-control-allow-headers"),
        "authorization"
    );
    let refused = from(app).get("/me");
    assert_eq!(
        (
            refused.status,
            refused.header(allow),
            refused.header("vary")
        ),
        (401, app, "Origin")
    );
    assert_eq!(
        from(app).send("POST /counters/a", "").json()["counts"],
        json!([1, 2])
    );
    assert_eq!(preflight(other).status, 403);
    for unknown in ["/none", "/_vnode/call/desk/none"] {
        assert_eq!(from(app).get(unknown).header(allow), app);
    }

    host(&node, "service set desk --cors *");
    assert_eq!(preflight(other).header(allow), "*");
    assert_eq!(
        preflight(other).header("access-control-allow-credentials"),
        ""
    );
    host(&node, "service set desk --cors none");
    assert_eq!(preflight(app).status, 403);
}

#[test]
fn services_are_mounted_on_hosts_and_prefixes_and_a_clash_is_refused() {
    let (node, site) = desk(&[]);
    let file = guest("desk");
    let clash = ["service", "deploy", arg(&file), "--as", "shop"];
    node.refuses(&clash, &["shop and desk both serve", "--mount"]);
    deploy(&node, "desk", &["--as", "shop", "--mount", "/shop"]);
    deploy(&node, "desk", &["--as", "blog", "--mount", "blog.example"]);
    deploy(&node, "conduit", &[]);
    node.client().run("shop.ADD a 1");
    node.client().run("blog.ADD a 2");
    let count = |site: &Site, path| site.get(path).json()["count"].clone();
    assert_eq!(count(&site, "/counters/a"), 0);
    assert_eq!(count(&site, "/shop/counters/a"), 1);
    assert_eq!(
        count(&site.with("host", "BLOG.example:80"), "/counters/a"),
        2
    );
    assert_eq!(site.get("/api/tags").status, 200);

    node.refuses(&["service", "set", "shop", "--mount", "/"], &["both serve"]);
    host(&node, "service set shop --mount /v2");
    assert_eq!(count(&site, "/v2/counters/a"), 1);
    assert_eq!(site.get("/shop/counters/a").status, 404);
}

#[test]
fn a_listener_with_a_certificate_serves_http2_and_refuses_plaintext() {
    let (Some(mut curl), folder) = (tool("curl"), tempfile::tempdir().unwrap()) else {
        return;
    };
    let certificates = folder.path().join("tls");
    let made = tests::run(&["tls", "dev", arg(&certificates)]);
    assert!(made.status.success(), "{}", text(&made));
    let (_node, site) = desk(&["--web-tls-dir", arg(&certificates)]);
    curl.args([
        "-s",
        "--noproxy",
        "*",
        "-w",
        " %{http_version}\n",
        "--cacert",
    ])
    .arg(certificates.join("ca.pem"));
    let output = finish(curl.args(["-d", "body", &format!("{}/echo/a", site.url)]));
    assert!(
        text(&output).trim_end().ends_with("} 2"),
        "{}",
        text(&output)
    );
    assert!(!exchange(&site, "GET /counters/a HTTP/1.1\r\n\r\n").contains("count"));
}
