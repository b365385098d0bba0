//! Converts HTTP requests to a guest's input, and its results to HTTP responses.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use serde::Deserialize;
use serde_json::value::RawValue;
use vnode_protocol::app::binding::Binding;
use vnode_protocol::app::request_options::is_instruction;
use vnode_protocol::app::{Manifest, Signature};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_runtime::router::once::Token;
use vnode_runtime::router::procedure::{HttpResponse, Outcome};

use crate::clients::Ticket;
use crate::limits::Limit;
use crate::refusal::{Refusal, json_response};
use crate::{Response, Settings, Sites, Web};

/// The headers that frame a message or manage its connection, which only the host may set.
const HOST_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const HEADERS_MAX: usize = 100;
const HEADERS_BYTES_MAX: usize = 64 << 10;

/// Reads a body, and reserves memory only as its bytes arrive.
pub(crate) async fn read_body(
    mut body: Incoming,
    settings: &Settings,
    ticket: &mut Ticket,
) -> Result<Vec<u8>, Refusal> {
    let (max, mut bytes) = (settings.body_bytes_max, Vec::new());
    let too_large = |ticket: &Ticket| {
        ticket
            .over(Limit::BodySize)
            .saying(format!("the body is longer than {max} bytes"))
    };
    if body.is_end_stream() {
        return Ok(bytes);
    }
    if body.size_hint().lower() > max as u64 {
        return Err(too_large(ticket));
    }
    let read = async {
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|_| Refusal::invalid("the body is incomplete or malformed"))?;
            let data = frame.into_data().unwrap_or_default();
            if bytes.len() + data.len() > max {
                return Err(too_large(ticket));
            }
            ticket.hold(data.len())?;
            bytes.extend_from_slice(&data);
        }
        Ok(bytes)
    };
    let read = tokio::time::timeout(settings.read_timeout, read).await;
    read.map_err(|_| ticket.over(Limit::ReadTime))?
}

/// Decodes `{"args": […]}`. The arguments that `typed` declares as unions stay JSON even if they
/// are strings, so that `"null"` differs from `null`.
pub(crate) fn arguments(body: &[u8], typed: Option<&Signature>) -> Result<Vec<Vec<u8>>, Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Call<'a> {
        #[serde(borrow, default)]
        args: Vec<&'a RawValue>,
    }
    let invalid = || Refusal::invalid(r#"the body must be JSON like {"args": ["text", 1]}"#);
    let call: Call<'_> = match body.trim_ascii() {
        [] => return Ok(Vec::new()),
        json @ [b'{', ..] => serde_json::from_slice(json).map_err(|_| invalid())?,
        _ => return Err(invalid()),
    };
    let mut args = decode_arguments(&call.args)?;
    let unions = typed.into_iter().flat_map(Signature::unions);
    for ((arg, json), is_union) in args.iter_mut().zip(call.args).zip(unions) {
        if is_union {
            *arg = json.get().into();
        }
    }
    Ok(args)
}

/// A string is passed as its text, `{"base64": …}` as its bytes, and any other value as JSON.
pub(crate) fn decode_arguments(args: &[&RawValue]) -> Result<Vec<Vec<u8>>, Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Binary {
        base64: String,
    }
    let decode = |arg: &RawValue| match arg.get() {
        text if text.starts_with('"') => serde_json::from_str(text).ok().map(String::into_bytes),
        text => match text.starts_with('{').then(|| serde_json::from_str(text)) {
            Some(Ok(Binary { base64 })) => BASE64_STANDARD.decode(base64).ok(),
            _ => Some(text.into()),
        },
    };
    let invalid = || Refusal::invalid("an argument is not valid text or base64");
    args.iter()
        .map(|arg| decode(arg).ok_or_else(invalid))
        .collect()
}

/// Refuses a call with the wrong number of arguments.
pub(crate) fn check_arity(
    web: &Web,
    sites: &Sites,
    target: GuestCommand,
    args: usize,
) -> Result<(), Refusal> {
    let spec = sites.table.spec(target).ok_or_else(Refusal::not_found)?;
    match args < web.runtime.limits.requests.args_max && spec.takes(args + 1) {
        true => Ok(()),
        false => Err(Refusal::invalid(format!(
            "wrong number of arguments: {} {}",
            spec.name, spec.syntax
        ))),
    }
}

/// The request's `Idempotency-Key`. A request that only reads needs none.
pub(crate) fn idempotency_token(request: &Parts) -> Result<Option<Token>, Refusal> {
    let key = request
        .headers
        .get("idempotency-key")
        .filter(|_| !request.method.is_safe());
    let token = key.map(|key| match key.as_bytes() {
        [b'"', text @ .., b'"'] | text => Token::new(text),
    });
    token
        .transpose()
        .map_err(|failure| Refusal::invalid(failure.to_string()))
}

/// The headers of a request, as text.
pub(crate) fn headers_of(request: &Parts) -> Vec<(String, String)> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let pairs = request
        .headers
        .iter()
        .filter(|(name, _)| *name != header::COOKIE && !is_instruction(name.as_str()))
        .map(|(name, value)| (name.as_str().to_owned(), text(value)));
    // HTTP/2 may split the cookies into several lines (RFC 9113, 8.2.3).
    let cookies = request
        .headers
        .get_all(header::COOKIE)
        .into_iter()
        .map(text);
    let cookies = cookies.reduce(|all, line| all + "; " + &line);
    // HTTP/2 carries the host in the request's target.
    let host = request
        .uri
        .authority()
        .filter(|_| !request.headers.contains_key(header::HOST));
    pairs
        .chain(cookies.map(|all| ("cookie".to_owned(), all)))
        .chain(host.map(|host| ("host".to_owned(), host.to_string())))
        .collect()
}

/// The response for what a procedure or a command has returned.
pub(crate) fn respond(
    outcome: Outcome,
    manifest: &Manifest,
    has_own_cors: bool,
) -> Result<Response, Refusal> {
    match outcome {
        Outcome::Response(response) => checked(response, has_own_cors).map_err(Refusal::internal),
        reply => Ok(json_response(
            StatusCode::OK,
            format!(r#"{{"value":{}}}"#, value(reply, manifest)?),
        )),
    }
}

/// The response of a route that leads straight to a command.
pub(crate) fn respond_with_value(
    outcome: Outcome,
    manifest: &Manifest,
) -> Result<Response, Refusal> {
    // An internal command replies with JSON in a verbatim string.
    if let Outcome::Reply(reply) = &outcome
        && reply.starts_with(b"=")
        && let Ok(Value::Verbatim { text, .. }) = Value::parse(reply, &ReplyLimits::default())
    {
        return Ok(json_response(StatusCode::OK, text));
    }
    Ok(json_response(StatusCode::OK, value(outcome, manifest)?))
}

/// The decoded query of a request, if the route's command takes arguments from there.
pub(crate) fn query_pairs(
    request: &Parts,
    binding: &Binding,
) -> Result<Vec<(String, String)>, Refusal> {
    let query = request.uri.query().filter(|_| !binding.has_body);
    serde_html_form::from_str(query.unwrap_or_default())
        .map_err(|_| Refusal::invalid("the query is invalid"))
}

/// The reply of a procedure or a command, as JSON.
pub(crate) fn value(outcome: Outcome, manifest: &Manifest) -> Result<String, Refusal> {
    match outcome {
        Outcome::Response(_) => Err(Refusal::internal(
            "the procedure returned an HTTP response instead of a value".into(),
        )),
        Outcome::Reply(error) if error.starts_with(b"-") => {
            Err(Refusal::of_reply(&error, manifest))
        }
        Outcome::Reply(reply) => match Value::parse(&reply, &ReplyLimits::default()) {
            Ok(value) => Ok(value.to_web_json().to_string()),
            Err(error) => Err(Refusal::internal(error.to_string())),
        },
    }
}

/// The `Content-Length` of a guest's response without a body. It counts only in answer to `HEAD`.
#[derive(Clone)]
struct DeclaredLength(HeaderValue);

/// Makes a response the answer to a `HEAD` request. Its length is that of a `GET`, or is left out
/// if that is unknown (RFC 9110, 8.6), since a handler may have omitted the body already.
pub(crate) fn omit_body(response: &mut Response, is_static_file: bool) {
    let measured = std::mem::take(response.body_mut()).len() as u64;
    let is_known = measured > 0 || is_static_file && response.status() == StatusCode::OK;
    let declared = || {
        let DeclaredLength(value) = response.extensions().get()?;
        value.to_str().ok()?.parse().ok()
    };
    if let Some(length) = is_known.then_some(measured).or_else(declared) {
        (response.headers_mut()).insert(header::CONTENT_LENGTH, length.into());
    }
}

/// Validates a guest's response, whose headers may contain a client's text.
fn checked(answer: HttpResponse, has_own_cors: bool) -> Result<Response, String> {
    let status = StatusCode::from_u16(answer.status)
        .ok()
        .filter(|_| (200..600).contains(&answer.status));
    let status =
        status.ok_or_else(|| format!("the route answered with status {}", answer.status))?;
    let bytes: usize = answer
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if answer.headers.len() > HEADERS_MAX || bytes > HEADERS_BYTES_MAX {
        return Err(format!(
            "the route's headers exceed {HEADERS_MAX} lines or {HEADERS_BYTES_MAX} bytes"
        ));
    }
    let has_body = !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let mut response = Response::new(if has_body { answer.body } else { Vec::new() }.into());
    *response.status_mut() = status;
    for (name, value) in answer.headers {
        // As bytes, because the conversion from text refuses what is not ASCII.
        let parsed = HeaderName::try_from(&name)
            .ok()
            .zip(HeaderValue::try_from(value.into_bytes()).ok());
        let (name, value) =
            parsed.ok_or_else(|| format!("the route's header {name:.40?} is invalid"))?;
        if name == header::CONTENT_LENGTH && response.body().is_empty() && has_body {
            response.extensions_mut().insert(DeclaredLength(value));
            continue;
        }
        let is_cors = name.as_str().starts_with("access-control-");
        if !HOST_HEADERS.contains(&name.as_str()) && (has_own_cors || !is_cors) {
            response.headers_mut().append(name, value);
        }
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_pass_request_options_through_a_guest() {
        let request = http::Request::builder()
            .header("Vnode-Secret-Echo", "KEY")
            .header("vnode-redirect", "follow")
            .header("vnode-other", "kept");
        let headers = headers_of(&request.body(()).unwrap().into_parts().0);
        assert_eq!(headers, [("vnode-other".to_owned(), "kept".to_owned())]);
    }

    #[test]
    fn cookies_that_http2_has_split_reach_the_guest_as_one_header() {
        let request = http::Request::builder()
            .header("cookie", "a=1")
            .header("cookie", "b=2");
        let headers = headers_of(&request.body(()).unwrap().into_parts().0);
        assert_eq!(headers, [("cookie".to_owned(), "a=1; b=2".to_owned())]);
    }

    #[test]
    fn arguments_keep_their_exact_text() {
        let body = br#"{"args": ["a\n", 1.10, {"base64": "/w=="}, {"a": [null]}]}"#;
        let expected: [&[u8]; 4] = [b"a\n", b"1.10", b"\xff", br#"{"a": [null]}"#];
        assert_eq!(arguments(body, None).unwrap(), expected);
        let types = [r#"{"type": "string"}"#, r#"{"type": ["string", "null"]}"#];
        let typed = Signature {
            parameters: types
                .map(|one| (String::new(), one.parse().unwrap()))
                .into(),
            reply: true.into(),
        };
        let args = arguments(br#"{"args": ["null", "null"]}"#, Some(&typed));
        assert_eq!(args.unwrap(), ["null", r#""null""#].map(str::as_bytes));
        for body in [
            "[[]]",
            r#"{"arg": []}"#,
            r#"{"args": 1}"#,
            r#"{"args": [{"base64": "!"}]}"#,
        ] {
            assert!(arguments(body.as_bytes(), None).is_err(), "{body}");
        }
    }

    #[test]
    fn head_has_the_length_of_a_get_or_none() {
        for (body, declared, expected) in [
            ("abc", "7", Some("3")),
            ("", "7", Some("7")),
            ("", "many", None),
        ] {
            let answer = HttpResponse {
                status: 200,
                headers: vec![("Content-Length".into(), declared.into())],
                body: body.into(),
            };
            let mut response = checked(answer, false).unwrap();
            assert!(response.headers().is_empty());
            omit_body(&mut response, false);
            let length = response.headers().get(header::CONTENT_LENGTH);
            assert_eq!(length.map(|one| one.to_str().unwrap()), expected);
        }
    }

    #[test]
    fn a_response_header_may_have_text_beyond_ascii() {
        let answer = HttpResponse {
            status: 303,
            headers: vec![("Location".into(), "/café".into())],
            body: Vec::new(),
        };
        let mut response = checked(answer, false).unwrap();
        crate::headers::set(response.headers_mut(), header::LINK, "</thé>");
        let sent = [header::LOCATION, header::LINK].map(|name| response.headers()[name].as_bytes());
        assert_eq!(sent, ["/café", "</thé>"].map(str::as_bytes));
    }

    #[test]
    fn a_guest_cannot_split_or_reframe_a_response() {
        let with = |name: &str, value: &str| {
            checked(
                HttpResponse {
                    status: 200,
                    headers: vec![(name.into(), value.into())],
                    body: Vec::new(),
                },
                false,
            )
        };
        assert!(with("location", "/a\r\nset-cookie: a=b").is_err());
        assert!(with("a: b\r\nc", "d").is_err());
        assert!(with("Content-Length", "9").unwrap().headers().is_empty());
        assert!(
            with("Access-Control-Allow-Origin", "*")
                .unwrap()
                .headers()
                .is_empty()
        );
    }
}
