//! HTTP requests go only where the operator allows, and their responses come back as commands.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use tests::resp::Reply;

use super::{await_dead_letters, await_note, couriers, ok};

/// A server that gives these answers in turn. Returns its URL and the requests, in lower case.
fn endpoint(answers: &'static [&'static str]) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (seen, requests)) = (
        format!("http://{}", listener.local_addr().unwrap()),
        channel(),
    );
    std::thread::spawn(move || {
        for (answer, stream) in answers.iter().zip(listener.incoming()) {
            let (mut stream, mut request) = (BufReader::new(stream.unwrap()), String::new());
            while !request.ends_with("\r\n\r\n") && stream.read_line(&mut request).unwrap() > 0 {}
            (&mut stream).take(4).read_to_string(&mut request).unwrap();
            seen.send(request.to_lowercase()).unwrap();
            write!(
                stream.get_mut(),
                "HTTP/1.1 {answer}\r\ncontent-length: 4\r\n\r\npong"
            )
            .unwrap();
        }
    });
    (url, requests)
}

fn idempotency_key(request: &str) -> &str {
    let mut lines = request.lines();
    lines
        .find_map(|line| line.strip_prefix("idempotency-key: "))
        .unwrap()
}

#[test]
fn a_request_is_repeated_with_its_key_and_no_redirect_is_followed() {
    let (url, requests) = endpoint(&["503 Later", "201 Created", "307 Moved\r\nlocation: /other"]);
    let cluster = couriers(1, &["--allow-http", &format!("{url}/hooks")]);
    let node = cluster.node(1);
    ok(node, &format!("HOOK k {url}/hooks/a"));
    await_note(node, "k", "201 pong");
    ok(node, &format!("HOOK k {url}/hooks/a"));
    assert_eq!(await_note(node, "k", "307 pong"), "201 pong;307 pong;");

    let requests: Vec<String> = requests.try_iter().collect();
    for part in ["post /hooks/a ", "x-from: k\r\n", "\r\n\r\nping"] {
        assert!(
            requests.iter().all(|one| one.contains(part)),
            "{requests:?}"
        );
    }
    let keys: Vec<_> = requests
        .iter()
        .map(|request| idempotency_key(request))
        .collect();
    assert!(keys[0] == keys[1] && keys[1] != keys[2], "{keys:?}");

    node.refuses(
        &[
            "service",
            "set",
            "courier",
            "--allow-http",
            "http://127.0.0.1:99999",
        ],
        &["port"],
    );
    for path in ["/", "/hooks2", "/hooks/../admin"] {
        let refusal = node.client().run(&format!("HOOK k {url}{path}"));
        assert!(matches!(refusal, Reply::Error(why) if why.contains("not an allowed endpoint")));
    }
}

#[test]
fn a_dead_letter_is_not_sent_to_an_endpoint_that_was_removed() {
    let (url, requests) = endpoint(&["500 Broken", "200 OK"]);
    let cluster = couriers(1, &["--allow-http", &url, "--delivery-attempts", "1"]);
    let (node, retry) = (
        cluster.node(1),
        ["service", "dead-letters", "courier", "--retry", "all"],
    );
    ok(node, &format!("HOOK k {url}/"));
    assert_eq!(
        await_dead_letters(node, 1)[0]["error"],
        "the endpoint answered 500"
    );

    node.must(&["service", "set", "courier", "--deny-http", &url]);
    node.must(&retry);
    assert_eq!(
        await_dead_letters(node, 1)[0]["error"],
        "the endpoint is no longer allowed"
    );

    node.must(&["service", "set", "courier", "--allow-http", &url]);
    node.must(&retry);
    await_note(node, "k", "200 pong");
    let requests: Vec<String> = requests.try_iter().collect();
    assert_eq!(idempotency_key(&requests[0]), idempotency_key(&requests[1]));
}
