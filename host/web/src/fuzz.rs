//! The fuzz target `web`: everything that the web listener parses itself.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets panic on purpose to report a bug"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use std::net::IpAddr;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use vnode_access::app::tokens::{self, Expected};
use vnode_files::NewFile;
use vnode_files::grant::Grant;
use vnode_operations::Form;
use vnode_protocol::app::files::{Files, append};
use vnode_protocol::app::pattern::Pattern;
use vnode_protocol::app::sections;

use crate::socket::frames::{Decoder, Received, Violation};
use crate::{
    Mount, compression, conditional, cookies, cors, events, exchange, identity, parse_origin, path,
    proxies, socket, stored,
};

/// Gives the input to every parser, and panics if an invariant is violated.
pub fn check(input: &[u8]) {
    drop(exchange::arguments(input, None));
    drop(socket::message::parse(input));
    assert_eq!(decode_frames(input, 1), decode_frames(input, usize::MAX));
    check_form(input);
    assert!(input.starts_with(sections::code_of(input)));
    drop(Files::default().insert_appended(input));
    if let Ok(text) = str::from_utf8(input) {
        check_file(text);
        check_text(text);
    }
    if let Ok(value) = HeaderValue::from_bytes(input) {
        check_header(&value);
    }
}

/// What a socket receives if its input arrives in pieces of this size.
fn decode_frames(input: &[u8], piece_bytes: usize) -> (Vec<Received>, Option<Violation>) {
    const BYTES_MAX: usize = 300;
    let (mut decoder, mut all) = (Decoder::new(BYTES_MAX), Vec::new());
    for piece in input.chunks(piece_bytes) {
        decoder.input().extend(piece);
        while let Some(decoded) = decoder.decode().transpose() {
            match decoded {
                Ok(received) => all.push(received),
                Err(violation) => return (all, Some(violation)),
            }
        }
        assert!(decoder.buffered() < 2 * BYTES_MAX);
    }
    (all, None)
}

/// A form whose input is all there ends without waiting, and invents no bytes.
fn check_form(input: &[u8]) {
    let pieces = Vec::from_iter(
        input
            .chunks(7)
            .map(|piece| Ok(Bytes::copy_from_slice(piece))),
    );
    let form = Form::new(
        stream::iter(pieces).boxed(),
        "multipart/form-data; boundary=b",
    );
    let (mut form, mut bytes) = (form.unwrap(), 0);
    while let Ok(Some((_, mut body))) = form.next_part().now_or_never().unwrap() {
        let first = body.try_next().now_or_never().unwrap();
        bytes += first.ok().flatten().map_or(0, |chunk| chunk.len());
    }
    assert!(bytes <= input.len());
}

fn check_file(text: &str) {
    assert_eq!(Grant::verify(text, b"a key that no input knows", 0), None);
    let grant = Grant::Upload(
        1,
        NewFile {
            id: Some(text.into()),
            ..NewFile::default()
        },
    );
    let token = grant.sign(b"key", 5);
    assert_eq!(
        [4, 5].map(|now_ms| Grant::verify(&token, b"key", now_ms)),
        [Some(grant), None]
    );
    let mut headers = HeaderMap::new();
    stored::present(text, text, &mut headers);
    let is_inline = headers["content-disposition"]
        .as_bytes()
        .starts_with(b"inline");
    assert_ne!(is_inline, headers.contains_key("content-security-policy"));
}

fn check_text(text: &str) {
    drop(events::arguments(text));
    let segments = path::segments(text);
    let joined = segments.as_deref().unwrap_or_default().join("/");
    assert!(
        !joined.split(['/', '\\']).any(|part| part == "..") && !joined.contains(char::is_control)
    );
    if let Ok(pattern) = Pattern::parse(text) {
        assert_eq!(Pattern::parse(&pattern.to_string()).as_ref(), Ok(&pattern));
        assert!(pattern.overlaps(&pattern));
        drop(pattern.matches(&segments.unwrap_or_default()));
    }
    if let Ok(mount) = Mount::parse(text) {
        assert_eq!(Mount::parse(&mount.to_string()), Ok(mount));
    }
    if let Ok(origin) = parse_origin(text) {
        HeaderValue::try_from(origin).unwrap();
    }
    let expected = Expected {
        issuer: "vnode:a",
        audience: "vnode:a",
        now_ms: 0,
    };
    drop(tokens::claimed_issuer(text));
    assert!(tokens::verify_own(b"a key that no input knows", text, expected).is_err());
}

fn check_header(value: &HeaderValue) {
    let names = [
        "x-forwarded-for",
        "authorization",
        "accept-encoding",
        "range",
        "if-none-match",
        "origin",
        "x-forwarded-host",
        "set-cookie",
    ];
    let headers =
        HeaderMap::from_iter(names.map(|name| (HeaderName::from_static(name), value.clone())));
    let (proxies, stranger) = (
        ["10.0.0.0/8".parse().unwrap()],
        IpAddr::from([192, 0, 2, 1]),
    );
    assert_eq!(
        proxies::client_address(&proxies, stranger, &headers),
        stranger
    );
    proxies::client_address(&proxies, [10, 0, 0, 1].into(), &headers);
    identity::token_of(&headers).unwrap();
    compression::is_accepted(&headers);
    assert_eq!(proxies::original_host(&proxies, stranger, &headers), None);
    for length in [0, 100, u64::MAX] {
        let part = conditional::respond(&headers, "\"a\"", length).into_body();
        assert!(part.is_none_or(|part| part.start <= part.end && part.end <= length));
    }
    let (mut request, ()) = http::Request::new(()).into_parts();
    request.headers = headers.clone();
    assert!(cors::foreign_origin(&request, None).is_some());
    cookies::adapt_to_localhost(&headers, &mut request.headers);
    assert_eq!(request.headers, headers);
}

/// Valid inputs for the fuzzer to mutate.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut component = b"\0asm\x0d\0\x01\0".to_vec();
    append(&mut component, "/index.html", b"<p>");
    let texts = [
        "/a/%2e%2e%2fb/%c3%a9/",
        "/a/{b}/{*c}",
        "shop.example/v1",
        "https://app.example:8443",
        "192.0.2.7, [2001:db8::1]:80, 10.0.0.2",
        "bytes=10-199",
        "bytes=-5",
        "image/png; a=b",
        "--b\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\nsome text\r\n--b--\r\n",
        "http://localhost:5173",
        "br, gzip;q=0.5",
        "Bearer e30.e30.e30",
        "eyJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJ2bm9kZTphIn0.AAAA",
        r#"{"args": ["a", 1, {"base64": "/w=="}, [null]]}"#,
        r#"{"id": 1, "service": "a", "call": "B", "args": [2], "key": "c", "anonymous": true}"#,
        r#"{"id": "a", "service": "a", "join": "B", "args": [], "state": {"at": [1e3, -2]}}"#,
        "args=%5B%22a%22,1%5D",
    ];
    let frames = b"\x01\x83\x01\x02\x03\x04Hel\x89\x80\0\0\0\0\x80\xfe\0\x02\0\0\0\0lo";
    texts
        .into_iter()
        .map(Vec::from)
        .chain([component, frames.into()])
        .collect()
}

#[test]
fn web_fuzz_target_passes_on_its_seed_inputs_and_their_mutations() {
    seeds::exercise(&seeds(), check);
}
