//! The fuzz target `web`: everything that the web listener parses itself.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets panic on purpose to report a bug"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue};
use vnode_access::app::tokens::{self, Expected};
use vnode_protocol::app::files::{Files, append};
use vnode_protocol::app::pattern::Pattern;
use vnode_protocol::app::sections;

use crate::{Mount, clients, events, exchange, files, identity, parse_origin, path, socket};

/// Gives the input to every parser, and panics if an invariant is violated.
pub fn check(input: &[u8]) {
    drop(exchange::arguments(input));
    drop(socket::message::parse(input));
    assert!(input.starts_with(sections::code_of(input)));
    drop(Files::default().insert_appended(input));
    if let Ok(text) = str::from_utf8(input) {
        check_text(text);
    }
    if let Ok(value) = HeaderValue::from_bytes(input) {
        check_header(&value);
    }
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
    let names = ["x-forwarded-for", "authorization", "accept-encoding"];
    let headers =
        HeaderMap::from_iter(names.map(|name| (HeaderName::from_static(name), value.clone())));
    let (proxies, stranger) = (
        ["10.0.0.0/8".parse().unwrap()],
        IpAddr::from([192, 0, 2, 1]),
    );
    assert_eq!(
        clients::client_address(&proxies, stranger, &headers),
        stranger
    );
    clients::client_address(&proxies, [10, 0, 0, 1].into(), &headers);
    identity::token_of(&headers).unwrap();
    files::accepts_gzip(&headers);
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
        "br, gzip;q=0.5",
        "Bearer e30.e30.e30",
        "eyJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJ2bm9kZTphIn0.AAAA",
        r#"{"args": ["a", 1, {"base64": "/w=="}, [null]]}"#,
    ];
    texts
        .into_iter()
        .map(Vec::from)
        .chain([component])
        .collect()
}

#[test]
fn web_fuzz_target_passes_on_its_seed_inputs_and_their_mutations() {
    seeds::exercise(&seeds(), check);
}
