//! The `Host` and `Origin` headers that a node accepts.

use std::io::Write;
use std::net::TcpStream;

use tests::{Node, Starter, eventually};

use super::{Certificates, KV};

fn code(response: &str) -> u16 {
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

fn status(node: &Node, path: &str, headers: &str) -> u16 {
    let mut socket = TcpStream::connect(node.http).unwrap();
    let request = format!("GET {path} HTTP/1.0\r\n{headers}\r\n\r\n");
    socket.write_all(request.as_bytes()).unwrap();
    code(&std::io::read_to_string(socket).unwrap())
}

#[test]
fn health_probes_accept_any_host_header_but_api_routes_accept_only_allowed_hosts() {
    let allow = [
        "--http-allow",
        "*.svc,db.example",
        "--http-allow",
        "https://ops.example",
    ];
    let node = Starter::new(&[KV, &allow].concat()).start();
    eventually("the node to be ready", || {
        (node.get("/readyz").0 == 200).then_some(())
    });
    for (path, headers, expected) in [
        ("/healthz", "Host: other.example", 200),
        ("/readyz", "Host: other.example", 200),
        ("/metrics", "Host: other.example:7380", 200),
        ("/v1/status", "Host: other.example", 403),
        ("/v1/status", "Host: vnode.default.svc:7380", 200),
        (
            "/v1/status",
            "Host: db.example\r\nOrigin: https://db.example",
            200,
        ),
        (
            "/v1/status",
            "Host: localhost\r\nOrigin: https://ops.example",
            200,
        ),
        (
            "/v1/status",
            "Host: localhost\r\nOrigin: https://db.example",
            403,
        ),
    ] {
        assert_eq!(status(&node, path, headers), expected, "{path} {headers}");
    }
}

#[test]
fn host_names_in_the_certificate_are_accepted_in_the_host_header() {
    let certificates = Certificates::new(&["--host", "db.example"]);
    let node = certificates.starter(&[]).start();
    for (headers, expected) in [
        ("Host: db.example\r\nOrigin: https://db.example\r\n", 200),
        ("Host: db.example\r\nOrigin: http://db.example\r\n", 403),
        ("Host: other.example\r\n", 403),
    ] {
        let response = certificates.connect(node.http).get("/v1/status", headers);
        assert_eq!(code(&response), expected, "{headers}");
    }
}
