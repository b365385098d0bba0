//! Error responses. Clients see a guest's own errors in full. Other errors show only their kind and
//! the request's id.

use std::borrow::Cow;
use std::net::IpAddr;

use http::StatusCode;
use http::header::{self, HeaderName, HeaderValue};
use serde_json::{Value, json};
use vnode_protocol::app::Manifest;
use vnode_protocol::fault::{Cause, Code, Effect, Exposure, Fault};

use crate::limits::Limit;
use crate::{Response, Web};

const UNCHANGED: &str = "; this attempt has changed nothing";

/// Why a request is not served.
#[derive(Clone, Debug)]
pub(crate) struct Refusal(Box<Inner>);

#[derive(Clone, Debug)]
struct Inner {
    status: StatusCode,
    code: Cow<'static, str>,
    message: Cow<'static, str>,
    header: Option<(HeaderName, HeaderValue)>,
    /// The cause, for the log only.
    detail: Option<String>,
    /// The limit that was exceeded, and by whom.
    excess: Option<(Limit, Option<IpAddr>)>,
}

/// What a client sees of a refusal.
#[derive(Debug, PartialEq)]
pub(crate) struct Shown {
    code: Cow<'static, str>,
    message: Cow<'static, str>,
    request_id: String,
}

impl Shown {
    /// The parameters of an error route.
    pub(crate) fn to_params(&self, status: StatusCode) -> Vec<(String, String)> {
        let params = [
            ("status", status.as_str()),
            ("code", &self.code),
            ("message", &self.message),
            ("request_id", &self.request_id),
        ];
        params
            .map(|(name, value)| (name.into(), value.into()))
            .into()
    }

    /// The code and the message, with the request's id if the log has the cause.
    pub(crate) fn to_line(&self, is_logged: bool) -> String {
        match is_logged {
            true => format!(
                "{} {} (request {})",
                self.code, self.message, self.request_id
            ),
            false => format!("{} {}", self.code, self.message),
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({"code": self.code, "message": self.message, "request_id": self.request_id})
    }
}

impl Refusal {
    pub(crate) fn new(
        status: StatusCode,
        code: impl Into<Cow<'static, str>>,
        message: impl Into<Cow<'static, str>>,
    ) -> Refusal {
        Refusal(Box::new(Inner {
            status,
            code: code.into(),
            message: message.into(),
            header: None,
            detail: None,
            excess: None,
        }))
    }

    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, "INVALID", message)
    }

    pub(crate) fn not_found() -> Refusal {
        Refusal::new(StatusCode::NOT_FOUND, "NOTFOUND", "not found")
    }

    /// Nothing public has this name. The message depends only on the name's spelling, so it does
    /// not reveal which internal commands exist.
    pub(crate) fn no_public(name: &str) -> Refusal {
        const HINT: &str = "not found; write a name such as lowStocks with underscores: low_stocks";
        let is_camel_case = name
            .as_bytes()
            .array_windows()
            .any(|[first, second]| first.is_ascii_lowercase() && second.is_ascii_uppercase());
        match is_camel_case {
            true => Refusal::new(StatusCode::NOT_FOUND, "NOTFOUND", HINT),
            false => Refusal::not_found(),
        }
    }

    /// A refusal at a limit. The operator learns of it when it is [shown](Self::show).
    pub(crate) fn over(limit: Limit, client: impl Into<Option<IpAddr>>) -> Refusal {
        let described = limit.describe();
        let mut refusal = Refusal::new(described.status, described.code, described.message);
        refusal.0.excess = Some((limit, client.into()));
        refusal
    }

    pub(crate) fn busy() -> Refusal {
        Refusal::over(Limit::NodeQueries, None)
    }

    pub(crate) fn unavailable() -> Refusal {
        Refusal::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "CLUSTERDOWN",
            "the service is not available now",
        )
    }

    pub(crate) fn too_big(message: String) -> Refusal {
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "TOOBIG", message)
    }

    pub(crate) fn signed_out() -> Refusal {
        Refusal::unauthorized("sign in, and send the token as `Authorization: Bearer TOKEN`")
    }

    /// Turns this refusal into a `TIMEOUT`, for a write that has run but whose response cannot be
    /// sent. `BUSY` would wrongly promise that nothing happened.
    pub(crate) fn after_write(mut self) -> Refusal {
        (self.0.status, self.0.code) = (StatusCode::GATEWAY_TIMEOUT, "TIMEOUT".into());
        self.saying("the request has run, but too many unread responses are ahead of this one")
    }

    pub(crate) fn saying(mut self, message: impl Into<Cow<'static, str>>) -> Refusal {
        self.0.message = message.into();
        self
    }

    pub(crate) fn unauthorized(message: impl Into<Cow<'static, str>>) -> Refusal {
        Refusal::new(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", message)
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.0.status
    }

    pub(crate) fn is_unauthorized(&self) -> bool {
        self.0.status == StatusCode::UNAUTHORIZED
    }

    pub(crate) fn internal(detail: String) -> Refusal {
        Refusal::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "INTERNAL",
            "internal error",
        )
        .because(detail)
    }

    /// Converts an error reply of a service with this manifest.
    pub(crate) fn of_reply(error: &[u8], manifest: &Manifest) -> Refusal {
        let fault = Fault::of_line(error.get(1..).unwrap_or_default());
        let (row, declared) = (fault.code.row(), manifest.statuses.get(fault.word()));
        let refusal = |status, message: Cow<'static, str>| {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
            Refusal::new(status, fault.word().to_owned(), message)
        };
        let detail = || format!("{} {}", fault.word(), fault.message);
        let (status, shown) = match (row.exposure, declared) {
            (Exposure::Timeout, _) => (row.status, shown_timeout(&fault).into()),
            (Exposure::Fixed(status, shown), _)
            | (Exposure::UnlessDeclared(status, shown), None) => (status, shown.into()),
            (Exposure::Fetch, None) if manifest.has_operations => {
                (row.status, "a request to another server has failed".into())
            }
            (Exposure::Trap, _) | (Exposure::Internal, None) => return Refusal::internal(detail()),
            (_, declared) => {
                let status = declared.map_or(Code::Other.row().status, |status| *status);
                return refusal(status, fault.message.to_string().into());
            }
        };
        refusal(status, shown).because(detail())
    }

    pub(crate) fn because(mut self, detail: String) -> Refusal {
        self.0.detail = Some(detail);
        self
    }

    pub(crate) fn with(mut self, name: HeaderName, value: HeaderValue) -> Refusal {
        self.0.header = Some((name, value));
        self
    }

    /// The cause that is hidden from the client, and whether it is a fault rather than an overload.
    fn hidden_cause(&self) -> Option<(&str, bool)> {
        let is_fault = self.0.status == StatusCode::INTERNAL_SERVER_ERROR
            || Code::of(self.0.code.as_bytes()).row().exposure == Exposure::Fetch;
        Some((self.0.detail.as_deref()?, is_fault))
    }

    /// Whether two refusals look the same to a client, apart from their request ids.
    pub(crate) fn is_shown_as(&self, earlier: &Shown) -> bool {
        (&self.0.code, &self.0.message) == (&earlier.code, &earlier.message)
    }

    /// Counts an exceeded limit, and logs the hidden cause under the id that the client gets.
    pub(crate) fn show(&self, web: &Web, service: Option<&str>) -> Shown {
        if let Some((limit, client)) = self.0.excess {
            web.refusals.note(limit, client);
        }
        let id = format!("{:016x}", vnode::seed(web.runtime.router.next_id()));
        let service = service.and_then(|name| web.runtime.registry.service(name));
        match self.hidden_cause().zip(service) {
            Some(((cause, true), service)) => {
                if self.0.status == StatusCode::INTERNAL_SERVER_ERROR
                    && let Some(site) = web.sites().named(service.name())
                {
                    web.note_failure(site);
                }
                tracing::error!(
                    service = service.name(),
                    request_id = id,
                    cause,
                    "a web request failed"
                );
                (service.log).line(
                    None,
                    tracing::Level::ERROR,
                    &format!("request {id} failed: {cause}"),
                );
            }
            Some(((cause, false), service)) => {
                tracing::debug!(
                    service = service.name(),
                    request_id = id,
                    cause,
                    "a web request was refused"
                );
            }
            None => {}
        }
        self.shown(id)
    }

    fn shown(&self, request_id: String) -> Shown {
        Shown {
            code: self.0.code.clone(),
            message: self.0.message.clone(),
            request_id,
        }
    }

    pub(crate) fn into_response(self, shown: &Shown) -> Response {
        let Inner { status, header, .. } = *self.0;
        let mut response = json_response(status, json!({"error": shown.to_json()}).to_string());
        let advice = match status {
            StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, "Bearer")),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                Some((header::RETRY_AFTER, "1"))
            }
            _ => None,
        };
        let advice = advice.map(|(name, value)| (name, HeaderValue::from_static(value)));
        response
            .headers_mut()
            .extend(header.into_iter().chain(advice));
        response
    }
}

/// What a client may know of a timeout: the command or route, the limit, and what has taken effect.
/// Other causes name nodes, or advise the operator.
fn shown_timeout(fault: &Fault<'_>) -> String {
    let before = |separator| fault.message.split(separator).next().unwrap_or_default();
    let effect = |otherwise| match fault.effect {
        Effect::None => UNCHANGED,
        _ => otherwise,
    };
    let perhaps = effect(", and may have taken effect");
    match fault.cause {
        // Its message says what it has changed.
        Cause::ProcedureTimeLimit => before("; `host ").into(),
        Cause::CommandTimeLimit => {
            let others = "; that command has changed nothing, but any others may have taken effect";
            [before(";"), effect(others)].concat()
        }
        Cause::NoAnswer => format!("the request timed out{perhaps}: {}", before(";")),
        _ => format!("the request timed out{perhaps}"),
    }
}

pub(crate) fn json_response(status: StatusCode, body: String) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_in_camel_case_gets_a_hint_about_underscores() {
        let has_hint = |name| Refusal::no_public(name).0.message.contains("underscores");
        assert!(["lowStocks", "LowStocks"].into_iter().all(has_hint));
        assert!(
            !["low_stocks", "LOW_STOCKS", "Stocks", ""]
                .into_iter()
                .any(has_hint)
        );
    }

    #[test]
    fn an_exceeded_budget_shows_the_route_and_one_outcome() {
        let shown = "WEB.A exceeded its time limit (command_budget); it has changed nothing";
        let reply = format!("-TIMEOUT {shown}; `host quota compute a` can give it more\r\n");
        let refusal = Refusal::of_reply(reply.as_bytes(), &Manifest::default());
        assert_eq!(refusal.0.message, shown);
    }

    #[test]
    fn a_timeout_names_its_limit_and_only_a_write_may_have_taken_effect() {
        let budget = "guest exceeded its time limit of 200ms on 'list' (command_budget)";
        for (message, named) in [
            (
                format!("{budget}; the command's changes were dropped"),
                budget,
            ),
            (
                "no answer within 5s (request_timeout)".into(),
                "5s (request_timeout)",
            ),
            (
                "a@10.0.0.1 disconnected during the command".into(),
                "timed out",
            ),
        ] {
            let fault = |effect| Fault::decode("TIMEOUT", &message).with_effect(effect);
            let [write, read] =
                [Effect::Unknown, Effect::None].map(|one| shown_timeout(&fault(one)));
            assert!(write.contains("may have taken effect"), "{write}");
            assert!(read.contains(UNCHANGED) && !read.contains("may"), "{read}");
            for shown in [write, read] {
                assert!(shown.contains(named) && !shown.contains("10.0"), "{shown}");
            }
        }
    }

    #[test]
    fn only_the_guests_own_errors_show_their_message() {
        let manifest = Manifest {
            statuses: [("GONE".into(), 410), ("GUESTTRAP".into(), 400)].into(),
            ..Manifest::default()
        };
        let seen = |code: &str| {
            let refusal = Refusal::of_reply(format!("-{code} detail\r\n").as_bytes(), &manifest);
            (refusal.0.status.as_u16(), refusal.0.message == "detail")
        };
        let expected = [
            (410, true),
            (400, true),
            (500, false),
            (500, false),
            (503, false),
        ];
        assert_eq!(
            ["GONE", "OTHER", "ERR", "GUESTTRAP", "NOREPLICAS"].map(seen),
            expected
        );
    }
}
