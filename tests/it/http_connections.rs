//! Keep-alive HTTP connections, which move between the control runtime and the executors.

use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};
use tests::{Node, PATIENCE, Starter, eventually, finish, run, text};

/// One keep-alive connection.
struct Connection<S = TcpStream> {
    stream: BufReader<S>,
    /// Header lines that each request carries.
    headers: String,
}

fn socket(node: &Node) -> TcpStream {
    let socket = TcpStream::connect(node.http).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

impl<S: Read + Write> Connection<S> {
    fn over(stream: S) -> Connection<S> {
        Connection {
            stream: BufReader::new(stream),
            headers: String::new(),
        }
    }

    fn request(&self, line: &str, body: &str) -> String {
        let (headers, length) = (&self.headers, body.len());
        let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}");
        format!("{head}content-length: {length}\r\n\r\n{body}")
    }

    /// The request for a command: its service, its name and its arguments.
    fn command(&self, words: &[&str]) -> String {
        let line = format!("POST /v1/services/{}/commands/{}", words[0], words[1]);
        self.request(&line, &json!({ "args": words[2..] }).to_string())
    }

    fn send(&mut self, text: &str) {
        self.stream.get_mut().write_all(text.as_bytes()).unwrap();
    }

    /// Reads a response's status and body. Returns `None` if the connection ends first.
    fn response(&mut self) -> Option<(u16, String)> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut head).ok()? == 0 {
                return None;
            }
        }
        let mut lines = head.lines();
        let length = lines.find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.expect(&head).parse().unwrap()];
        self.stream.read_exact(&mut body).unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Some((status, String::from_utf8(body).unwrap()))
    }

    fn ask(&mut self, line: &str, body: &str) -> (u16, String) {
        self.send(&self.request(line, body));
        self.response().expect("the connection stays open")
    }

    /// Reads the reply of a command that must succeed.
    fn value(&mut self) -> Value {
        let (status, body) = self.response().expect("the connection stays open");
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["value"].take()
    }

    fn call(&mut self, words: &[&str]) -> Value {
        self.send(&self.command(words));
        self.value()
    }

    /// Alternates guest commands with HTTP requests that are served on the control runtime.
    fn mix(&mut self) {
        let large = "v".repeat(200_000);
        for value in ["first", &large, "last"] {
            assert_eq!(self.call(&["kv", "set", "k", value]), "OK");
            assert_eq!(self.ask("GET /healthz", ""), (200, "ok\n".into()));
            assert_eq!(self.call(&["kv", "get", "k"]), value);
            assert_eq!(self.call(&["kv", "g%65t", "k"]), value);
            assert_eq!(self.call(&["kv", "exists", "k"]), 1);
            let (status, body) = self.ask("PUT /v1/log-level", r#"{"level": "info"}"#);
            assert_eq!(status, 200, "{body}");
            assert_eq!(self.call(&["kv", "exists", "other"]), 0);
            assert_eq!(self.ask("GET /v1/services/kv/commands/get", "").0, 405);
        }
    }
}

#[test]
fn one_http_connection_serves_commands_and_admin_requests_in_either_order() {
    let node = Node::in_memory();
    Connection::over(socket(&node)).mix();
    let mut admin_first = Connection::over(socket(&node));
    assert_eq!(admin_first.ask("GET /v1/status", "").0, 200);
    admin_first.mix();
}

#[test]
fn commands_and_admin_routes_share_a_tls_connection() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    let issued = run(&["tls", "dev", dir]);
    assert!(issued.status.success(), "{}", text(&issued));
    let flags = ["--storage", "memory", "--client-tls-dir", dir];
    let node = Starter::three(&flags).start();
    let ca = CertificateDer::from_pem_file(folder.path().join("ca.pem")).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(ca).unwrap();
    let provider = crate::tls::provider();
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls = ClientConnection::new(Arc::new(config), node.http.ip().into()).unwrap();
    Connection::over(StreamOwned::new(tls, socket(&node))).mix();

    let mut plain = Connection::over(socket(&node));
    let (status, body) = plain.ask("POST /v1/services/kv/commands/dbsize", "");
    assert!(status == 400 && body.contains("requires TLS"), "{body}");
}

#[test]
fn pipelined_commands_and_health_checks_are_answered_in_order() {
    let node = Node::in_memory();
    let mut connection = Connection::over(socket(&node));
    let values = ["a", "b", "c", "d"];
    let requests = values.map(|value| {
        [
            connection.command(&["kv", "set", "k", value]),
            connection.request("GET /healthz", ""),
            connection.command(&["kv", "get", "k"]),
        ]
    });
    connection.send(&requests.concat().concat());
    for value in values {
        assert_eq!(connection.value(), "OK");
        assert_eq!(connection.response(), Some((200, "ok\n".into())));
        assert_eq!(connection.value(), value);
    }
}

#[test]
fn a_command_that_arrives_in_pieces_is_answered() {
    let node = Node::in_memory();
    let mut connection = Connection::over(socket(&node));
    let mut other = Connection::over(socket(&node));
    // The first command is read on the control runtime, and the second on an executor.
    for value in ["first", "second"] {
        let request = connection.command(&["kv", "set", "k", value]);
        for piece in request.as_bytes().chunks(7) {
            connection.stream.get_mut().write_all(piece).unwrap();
            // Make a round trip on another connection, so that the node has time to read this piece
            // before the next one is sent.
            assert_eq!(other.call(&["kv", "exists", "other"]), 0);
        }
        assert_eq!(connection.value(), "OK");
        assert_eq!(other.call(&["kv", "get", "k"]), value);
    }
}

#[test]
fn idle_http_connection_or_incomplete_request_body_times_out_even_after_a_command() {
    let flags = ["--storage", "memory", "--request-read-timeout", "300ms"];
    let node = Starter::three(&flags).start();
    for is_idle in [false, true] {
        let mut connection = Connection::over(socket(&node));
        let request = connection.command(&["kv", "set", "k", "v"]);
        let unfinished = if is_idle {
            ""
        } else {
            request.trim_end_matches('}')
        };
        connection.send(&format!("{request}{unfinished}"));
        assert_eq!(connection.value(), "OK");
        if !is_idle {
            assert_eq!(connection.response().unwrap().0, 408);
        }
        assert_eq!(connection.stream.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn each_request_on_an_http_connection_is_authorized_separately() {
    let node = Node::in_memory();
    let mut connection = Connection::over(socket(&node));
    assert_eq!(connection.call(&["kv", "set", "k", "v"]), "OK");

    let mut password = tempfile::tempfile().unwrap();
    password.write_all(b"secret-of-root\n").unwrap();
    password.rewind().unwrap();
    let added = finish(
        tests::command()
            .env("VNODE_ENDPOINT", node.http.to_string())
            .args("--timeout 2m user add root --role admin --password-stdin".split(' '))
            .stdin(password),
    );
    assert!(added.status.success(), "{}", text(&added));
    eventually("access control to be on", || {
        (node.get("/v1/status").0 == 401).then_some(())
    });

    // `root:secret-of-root` and `root:wrong` in base64.
    let right = "authorization: Basic cm9vdDpzZWNyZXQtb2Ytcm9vdA==\r\n";
    let wrong = "authorization: Basic cm9vdDp3cm9uZw==\r\n";
    let other_site = format!("{right}origin: http://other.example\r\n");
    for (headers, expected, reason) in [
        ("", 401, "NOAUTH"),
        (wrong, 401, "WRONGPASS"),
        (&other_site, 403, "another site"),
    ] {
        connection.headers = headers.into();
        let (status, body) = connection.ask(
            "POST /v1/services/kv/commands/set",
            r#"{"args": ["k", "refused"]}"#,
        );
        assert!(status == expected && body.contains(reason), "{body}");
        connection.headers = right.into();
        assert_eq!(connection.call(&["kv", "get", "k"]), "v");
    }
    assert_eq!(connection.ask("GET /v1/status", "").0, 200);
}

#[test]
fn graceful_shutdown_replies_to_a_blocked_command_and_closes_idle_connections() {
    let node = Starter::new(&["--vnode", "redis", "--storage", "memory"]).start();
    let [mut idle, mut blocked] = [(); 2].map(|()| Connection::over(socket(&node)));
    assert_eq!(idle.call(&["redis", "set", "k", "v"]), "OK");
    blocked.send(&blocked.command(&["redis", "blpop", "list", "0"]));
    eventually("the command to block", || {
        let info = node.client().run("INFO clients").text();
        info.contains("blocked_clients:1\r\n").then_some(())
    });
    node.ask_to_end();
    let (status, body) = blocked.response().expect("the command is answered");
    assert!(status == 503 && body.contains("TRYAGAIN"), "{body}");
    assert_eq!(idle.response(), None);
    assert_eq!(node.ended().status.code(), Some(0));
}

#[test]
fn during_graceful_shutdown_exactly_the_applied_http_commands_are_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let starter = || Starter::three(&[]).data(&folder.path().join("data"));
    let node = starter().start();
    let acknowledged = AtomicI64::new(0);
    std::thread::scope(|scope| {
        for writer in 0..8 {
            let (mut connection, acknowledged) = (Connection::over(socket(&node)), &acknowledged);
            scope.spawn(move || {
                for nth in 0..u32::MAX {
                    let key = format!("{writer}-{nth}");
                    let request = connection.command(&["kv", "set", &key, "v"]);
                    // Ignore a write error, which occurs if the node has closed the connection.
                    drop(connection.stream.get_mut().write_all(request.as_bytes()));
                    match connection.response() {
                        Some((200, _)) => acknowledged.fetch_add(1, Ordering::Relaxed),
                        Some((_, body)) => return assert!(body.contains("TRYAGAIN"), "{body}"),
                        None => return,
                    };
                }
            });
        }
        eventually("the writers to be under way", || {
            (acknowledged.load(Ordering::Relaxed) >= 200).then_some(())
        });
        node.ask_to_end();
    });
    assert_eq!(node.ended().status.code(), Some(0));
    let node = starter().start();
    assert_eq!(node.client().run("DBSIZE").int(), acknowledged.into_inner());
}
