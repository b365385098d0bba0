//! Each limit counts against the real client, and its refusal reaches the client and the operator.

use std::io::{Read, Write};
use std::net::TcpStream;

use tests::site::Site;
use tests::{Node, eventually, patience};

use super::{assert_has, desk, host};
use crate::strong::deploy;

const SOCKET: &str = "GET /_vnode/socket HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                      sec-websocket-version: 13\r\nsec-websocket-key: a\r\n";
const EVENTS: &str = "GET /_vnode/watch/parity/recall?args=[%22note:a%22] HTTP/1.1\r\n";

/// Sends a whole request, and only then reads the head of its response.
fn open(site: &Site, head: &str, body: &[u8]) -> (TcpStream, String) {
    let (mut stream, mut answer) = (TcpStream::connect(site.address()).unwrap(), String::new());
    stream.set_read_timeout(Some(patience())).unwrap();
    stream
        .write_all(&[head.as_bytes(), b"\r\n", body].concat())
        .unwrap();
    while !answer.ends_with("\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        answer.push(byte[0].into());
    }
    (stream, answer)
}

/// Opens a socket, and sends all but the last byte of a message.
fn begin_message(site: &Site, headers: &str, bytes: usize) -> TcpStream {
    let (mut socket, _) = open(site, &format!("{SOCKET}{headers}"), b"");
    let length = (bytes as u64).to_be_bytes();
    socket
        .write_all(&[&[0x81, 0xff][..], &length, &vec![0; 4 + bytes - 1]].concat())
        .unwrap();
    socket
}

fn close_code(mut socket: TcpStream) -> u16 {
    let mut frame = Vec::new();
    socket.read_to_end(&mut frame).unwrap();
    assert_eq!(frame[0], 0x88);
    u16::from_be_bytes([frame[2], frame[3]])
}

fn assert_reported(node: &Node, limit: &str) {
    node.await_printed(limit, 1);
    assert!(node.metric(&format!("vnode_web_refusals_total{{limit=\"{limit}\"}}")) >= Some(1.0));
}

fn from(client: u8) -> String {
    format!("x-forwarded-for: 192.0.2.{client}\r\n")
}

#[test]
fn a_client_that_sends_too_much_before_it_reads_gets_its_refusal() {
    let (node, site) = desk(&[]);
    let upload = format!("POST /echo/a HTTP/1.1\r\ncontent-length: {}\r\n", 8 << 20);
    assert_has(&open(&site, &upload, &vec![0; 8 << 20]).1, "HTTP/1.1 413");
    assert_eq!(close_code(begin_message(&site, "", 8 << 20)), 1009);
    assert_reported(&node, "body_size");
    let long = format!("GET / HTTP/1.1\r\ncookie: {}\r\n", "a".repeat(1 << 20));
    assert_has(&open(&site, &long, b"").1, "HTTP/1.1 431");
    assert_reported(&node, "head_size");
}

#[test]
fn the_read_timeout_ends_unfinished_input_but_no_idle_connection() {
    let (node, site) = desk(&["--request-read-timeout", "2s"]);
    let [mut idle, mut slow] = [(); 2].map(|()| open(&site, "HEAD / HTTP/1.1\r\n", b"").0);
    let (mut socket, _) = open(&site, SOCKET, b"");
    slow.write_all(b"HEAD / HT").unwrap();
    assert_eq!(close_code(begin_message(&site, "", 1 << 16)), 1013);
    assert_eq!(slow.read(&mut [0]).unwrap(), 0);
    assert_reported(&node, "read_time");

    let answer = |stream: &mut TcpStream, request: &[u8]| {
        let mut start = [0; 3];
        stream.write_all(request).unwrap();
        stream.read_exact(&mut start).unwrap();
        start
    };
    assert_eq!(&answer(&mut idle, b"HEAD / HTTP/1.1\r\n\r\n"), b"HTT");
    assert_eq!(&answer(&mut socket, b"\x89\x81\0\0\0\0a"), b"\x8a\x01a");
}

#[test]
fn a_streamed_upload_that_stalls_or_outgrows_its_limit_is_reported() {
    let (node, site) = desk(&["--request-read-timeout", "2s"]);
    deploy(&node, "album", &["--mount", "/album"]);
    let invitation = site.send("POST /album/albums/a/invite", "").json();
    let head = format!(
        "PUT {} HTTP/1.1\r\ncontent-type: image/png\r\ntransfer-encoding: chunked\r\n",
        invitation["url"].as_str().unwrap()
    );
    assert_has(&open(&site, &head, b"4\r\nfour\r\n").1, "HTTP/1.1 413");
    assert_reported(&node, "upload_size");
    assert_has(&open(&site, &head, b"").1, "HTTP/1.1 4");
    assert_reported(&node, "read_time");
}

#[test]
fn behind_a_proxy_sockets_and_event_streams_count_against_their_client() {
    let flags = "--web-proxies 127.0.0.1/32 --web-client-connections-max 5 \
                 --web-body-bytes-max 8MiB --request-read-timeout 600s";
    let (node, site) = desk(&Vec::from_iter(flags.split(' ')));
    deploy(&node, "parity-rust", &["--mount", "/parity"]);
    host(&node, "service set parity --cors https://app.example");
    let as_client = |client, head: &str| open(&site, &(head.to_owned() + &from(client)), b"");
    let held = [SOCKET, SOCKET, SOCKET, EVENTS, EVENTS].map(|head| as_client(1, head));
    assert_has(&as_client(1, SOCKET).1, "HTTP/1.1 429");
    let (_, refused) = as_client(1, &format!("{EVENTS}origin: https://app.example\r\n"));
    assert_has(&refused, "HTTP/1.1 429");
    assert_has(&refused, ", retry-after");
    assert_has(&as_client(2, EVENTS).1, "HTTP/1.1 200");
    assert_reported(&node, "client_connections");
    drop(held);
    eventually("room", || {
        as_client(1, SOCKET)
            .1
            .starts_with("HTTP/1.1 101")
            .then_some(())
    });

    let _unfinished = [(); 5].map(|()| begin_message(&site, &from(3), 7 << 20));
    assert_reported(&node, "client_memory");

    for (origin, host, original, status) in [
        ("a.example", "a.example:443", "", "101"),
        ("a.example:8443", "a.example", "a.example:8443", "101"),
        ("a.example:8443", "a.example", "a.example", "403"),
    ] {
        let head = format!(
            "{SOCKET}origin: https://{origin}\r\nhost: {host}\r\nx-forwarded-host: {original}\r\n"
        );
        assert_has(&as_client(4, &head).1, &format!("HTTP/1.1 {status}"));
    }
}
