//! Answers with a static file.

use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use http::header::{self, HeaderMap};
use vnode_protocol::app::files::File;

use crate::headers::set;
use crate::{Response, Web, compression, conditional};

/// The file or a range of it, in an encoding that the request accepts, or 304 if the client has it.
pub(crate) async fn respond(
    web: &Web,
    file: &Arc<File>,
    path: &str,
    request: &HeaderMap,
) -> Response {
    let kind = mime_guess::from_path(path)
        .first_raw()
        .unwrap_or("application/octet-stream");
    let compresses = compression::is_worthwhile(kind, file.content.len());
    // A client could not decode a range of the compressed file.
    let is_whole = !request.contains_key(header::RANGE);
    let compressed = match compresses && is_whole && compression::is_accepted(request) {
        true => compressed(web, file).await,
        false => None,
    };
    let (content, suffix) = compressed
        .as_ref()
        .map_or((&file.content, ""), |one| (one, "-gzip"));
    let etag = format!("\"{:032x}{suffix}\"", file.hash);
    let (mut head, part) = conditional::respond(request, &etag, content.len() as u64).into_parts();
    set(&mut head.headers, header::CACHE_CONTROL, "no-cache");
    if compresses {
        set(&mut head.headers, header::VARY, "Accept-Encoding");
    }
    let Some(part) = part else {
        return Response::from_parts(head, Bytes::new());
    };
    let charset = if compression::is_text(kind) {
        "; charset=utf-8"
    } else {
        ""
    };
    set(
        &mut head.headers,
        header::CONTENT_TYPE,
        &format!("{kind}{charset}"),
    );
    if compressed.is_some() {
        set(&mut head.headers, header::CONTENT_ENCODING, "gzip");
    }
    let offset = |at| usize::try_from(at).unwrap_or(content.len());
    Response::from_parts(head, content.slice(offset(part.start)..offset(part.end)))
}

/// Compresses a file once, when the first client asks for it.
async fn compressed(web: &Web, file: &Arc<File>) -> Option<Bytes> {
    if let Some(compressed) = file.compressed.get() {
        return compressed.clone();
    }
    let (file, _turn) = (Arc::clone(file), web.compressors.acquire().await);
    let compress = move || {
        let gzip = || compression::gzip(&file.content, Compression::default());
        file.compressed.get_or_init(gzip).clone()
    };
    web.blocking(compress).await?
}
