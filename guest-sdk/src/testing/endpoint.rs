//! Hands a fetch to the test's endpoint as a host would: with secrets, and through redirects.

use std::collections::VecDeque;

use super::operations::Outside;
use crate::app_bindings::exports::vnode::host::app::HttpResponse;
use crate::effects::{Http, is_instruction};
use crate::web::{Response, header};
use crate::{Error, Result};

const REDIRECTS_MAX: usize = 20;
const SECRET: &str = "vnode-secret-";
const CREDENTIALS: [&str; 3] = ["authorization", "cookie", "proxy-authorization"];

impl Outside {
    /// Returns the URL and the response of the last hop.
    pub(super) fn exchange(&mut self, mut request: Http) -> Result<(String, HttpResponse)> {
        let follows = header(&request.headers, "vnode-redirect") != Some("manual");
        for _ in 0..=REDIRECTS_MAX {
            let response = self.send(&request)?;
            match (response.status, header(&response.headers, "location")) {
                (301..=303 | 307 | 308, Some(to)) if follows => {
                    redirect(&mut request, response.status, to)
                }
                _ => return Ok((request.url, response)),
            }
        }
        Err(Error::new(
            "FETCHFAILED",
            "the endpoint redirects the request too often",
        ))
    }

    fn send(&mut self, request: &Http) -> Result<HttpResponse> {
        let denied = |why: String| Error::new("FETCHDENIED", why);
        let mut sent = Http::new(&request.method, &request.url).body(&request.body);
        for (name, value) in &request.headers {
            if !name.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(format!("the header {name} is malformed").into());
            }
            if let Some(name) = name.strip_prefix(SECRET) {
                let (key, lead) = value.split_once(' ').unwrap_or((value, ""));
                let secret = self.secrets.get(key);
                let secret = secret.ok_or_else(|| denied(format!("there is no secret {key}")))?;
                sent = sent.header(name, format!("{lead}{}", String::from_utf8_lossy(secret)));
            } else if !is_instruction(name) {
                sent = sent.header(name, value);
            }
        }
        let endpoint = self
            .endpoint
            .ok_or_else(|| denied("call `set_endpoint` to answer fetches".into()))?;
        self.fetches.push(sent.clone());
        let Response(mut response) = endpoint(&sent)?;
        response.headers.retain_mut(|(name, _)| {
            name.make_ascii_lowercase();
            !is_instruction(name)
        });
        Ok(response)
    }
}

fn redirect(request: &mut Http, status: u16, location: &str) {
    let becomes_get = match status {
        301 | 302 => request.method == "POST",
        _ => status == 303 && request.method != "HEAD",
    };
    if becomes_get {
        (request.method, request.body) = ("GET".into(), Vec::new());
    }
    let url = resolve(&request.url, location);
    let is_foreign = origin(&url) != origin(&request.url);
    request.headers.retain(|(name, _)| {
        let name = name.to_ascii_lowercase();
        let is_credential = name.starts_with(SECRET) || CREDENTIALS.contains(&&*name);
        !(is_foreign && is_credential || becomes_get && name.starts_with("content-"))
    });
    request.url = url;
}

fn origin(url: &str) -> &str {
    let end = url.match_indices(['/', '?']).nth(2);
    end.and_then(|(at, _)| url.get(..at)).unwrap_or(url)
}

/// Makes a location absolute. Dot segments stay, which spares every guest a library for URLs.
fn resolve(base: &str, location: &str) -> String {
    let (origin, page) = (origin(base), base.split('?').next().unwrap_or(base));
    let folder = page
        .rsplit_once('/')
        .filter(|_| page != origin)
        .map_or(origin, |(folder, _)| folder);
    match location.as_bytes() {
        _ if location.starts_with("http://") || location.starts_with("https://") => location.into(),
        [b'/', b'/', ..] => [base.split('/').next().unwrap_or_default(), location].concat(),
        [b'/', ..] => [origin, location].concat(),
        [b'?', ..] => [page, location].concat(),
        _ => [folder, "/", location].concat(),
    }
}

/// One batch for each event of an event stream, or else for each line.
pub(super) fn batches(response: &HttpResponse) -> VecDeque<Vec<u8>> {
    let kind = header(&response.headers, "content-type").unwrap_or_default();
    let lines = Vec::from_iter(response.body.split_inclusive(|byte| *byte == b'\n'));
    let ends =
        |line: &&[u8]| !kind.starts_with("text/event-stream") || matches!(*line, b"\n" | b"\r\n");
    lines.split_inclusive(ends).map(<[&[u8]]>::concat).collect()
}
