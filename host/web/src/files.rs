//! Answers with a static file.

use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderValue};
use mime_guess::mime;
use vnode_protocol::app::files::File;

use crate::{Response, Web};

/// The smallest file that is compressed. Smaller ones fit in one packet anyway.
const COMPRESS_FROM_BYTES: usize = 1024;

/// The file in the encoding that the request accepts, or 304 if the client has it.
pub(crate) async fn respond(
    web: &Web,
    file: &Arc<File>,
    path: &str,
    request: &HeaderMap,
) -> Response {
    let kind = mime_guess::from_path(path).first_or_octet_stream();
    let is_text = kind.type_() == mime::TEXT
        || matches!(
            kind.subtype().as_str(),
            "javascript" | "json" | "svg" | "xml"
        );
    let compresses =
        (is_text || kind.subtype() == "wasm") && file.content.len() >= COMPRESS_FROM_BYTES;
    let compressed = match compresses && accepts_gzip(request) {
        true => compressed(web, file).await,
        false => None,
    };
    let etag = format!(
        "\"{:032x}{}\"",
        file.hash,
        compressed.as_ref().map_or("", |_| "-gzip")
    );
    let mut known = list(request, header::IF_NONE_MATCH);
    let is_known = known.any(|one| one == "*" || one.trim_start_matches("W/") == etag);
    let mut response = Response::default();
    let mut set = |name, value: &str| {
        response
            .headers_mut()
            .extend(HeaderValue::from_str(value).map(|value| (name, value)));
    };
    set(header::ETAG, &etag);
    set(header::CACHE_CONTROL, "no-cache");
    if compresses {
        set(header::VARY, "Accept-Encoding");
    }
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return response;
    }
    set(
        header::CONTENT_TYPE,
        &format!("{kind}{}", if is_text { "; charset=utf-8" } else { "" }),
    );
    if compressed.is_some() {
        set(header::CONTENT_ENCODING, "gzip");
    }
    *response.body_mut() = compressed.unwrap_or_else(|| file.content.clone());
    response
}

/// Compresses a file once, when the first client asks for it.
async fn compressed(web: &Web, file: &Arc<File>) -> Option<Bytes> {
    if let Some(compressed) = file.compressed.get() {
        return compressed.clone();
    }
    let file = Arc::clone(file);
    let compress = move || {
        let compressed = file.compressed.get_or_init(|| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            let bytes = encoder
                .write_all(&file.content)
                .and_then(|()| encoder.finish());
            bytes
                .ok()
                .filter(|bytes| bytes.len() < file.content.len())
                .map(Bytes::from)
        });
        compressed.clone()
    };
    web.blocking(compress).await?
}

pub(crate) fn accepts_gzip(request: &HeaderMap) -> bool {
    list(request, header::ACCEPT_ENCODING).any(|entry| {
        let (coding, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let weight = weight
            .trim()
            .strip_prefix("q=")
            .and_then(|weight| weight.parse::<f32>().ok());
        coding.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

/// The members of a header whose value is a comma-separated list.
fn list(headers: &HeaderMap, name: header::HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers
        .get_all(name)
        .into_iter()
        .filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}
