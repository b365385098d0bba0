//! Serves the routes, public commands and files of a [`TestVnode`], as the web listener does.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::TestVnode;
use crate::app::values::to_json;
use crate::app::{Route, Visibility};
use crate::app_bindings::exports::vnode::host::app::{Input, Step};
use crate::bindings::vnode::host::request::User;
use crate::memory::request::{as_user, signed_in_user};
use crate::web::{Request, Response};
use crate::{Error, Result, Vnode, resp};

/// The host's statuses for errors that the guest has not declared. Any other gets 400.
const HOST_STATUSES: [(&str, u16); 5] = [
    ("ERR", 500),
    ("GUESTTRAP", 500),
    ("INDEXING", 500),
    ("TOOBIG", 413),
    ("BUSY", 503),
];

impl<T: Vnode> TestVnode<T> {
    /// Sends a request to the web listener. Its user is that of its token, or else the one of
    /// [`sign_in`](Self::sign_in). Unlike a host, the kit shows the message of an internal error.
    pub fn request(&mut self, request: Request) -> Response {
        let answer = self
            .user_of(&request)
            .and_then(|user| as_user(user, || self.answer(request)));
        answer.unwrap_or_else(|error| {
            let of_host = || {
                HOST_STATUSES
                    .iter()
                    .find(|one| one.0 == error.code())
                    .map(|one| one.1)
            };
            let status = T::APP
                .status_of(error.code())
                .or_else(of_host)
                .unwrap_or(400);
            let body = json!({"error": {"code": error.code(), "message": error.message()}});
            Response::new("application/json", body.to_string()).with_status(status)
        })
    }

    fn user_of(&self, request: &Request) -> Result<Option<User>> {
        let token = request
            .header("authorization")
            .and_then(|value| value.split_once(' '));
        let Some((_, token)) = token.filter(|(_, token)| token.split('.').count() == 3) else {
            return Ok(signed_in_user());
        };
        match self.app.tokens.get(token) {
            Some((user, expires_ms)) if self.memory.now_ms < *expires_ms => Ok(Some(user.clone())),
            _ => Err(Error::unauthorized("the token is invalid or has expired")),
        }
    }

    fn answer(&mut self, mut request: Request) -> Result<Response> {
        let decode = |segment| percent_decode_str(segment).decode_utf8_lossy().into_owned();
        let path = Vec::from_iter(request.path().split_terminator('/').skip(1).map(decode));
        if let [ours, call, service, name] = &path[..]
            && (&**ours, &**call, &**service) == ("_vnode", "call", &*self.identity.service)
        {
            return self.call_public(name, &request);
        }
        let routes = T::APP
            .routes
            .iter()
            .filter(|route| route.method == request.method());
        let matching = routes.filter_map(|route| Some((route, parameters(route, &path)?)));
        let Some((route, params)) = matching.min_by_key(|(route, _)| precedence(route)) else {
            let path = if path.is_empty() {
                "/index.html"
            } else {
                request.path()
            };
            let file = T::APP
                .files
                .iter()
                .find(|(one, _)| *one == path && request.method() == "GET");
            let (_, content) = file.ok_or_else(|| Error::not_found("not found"))?;
            return Ok(Response::new("application/octet-stream", *content));
        };
        require_user(route.is_anonymous)?;
        request.0.params = params;
        match self.run_twice(&route.procedure(), &Input::Request(request.0))? {
            Step::Responded(response) => match response
                .headers
                .iter()
                .find(|(_, value)| value.contains(['\r', '\n']))
            {
                Some((name, _)) => Err(format!("the route's header {name} is invalid").into()),
                None => Ok(Response(response)),
            },
            Step::Replied(error) => Err(resp::read_error(&error)),
            Step::Waiting(_) => Err("the route did not finish".into()),
        }
    }

    fn call_public(&mut self, name: &str, request: &Request) -> Result<Response> {
        let mut public = T::APP
            .all_policies()
            .filter(|one| one.visibility >= Visibility::Public);
        let policy = public.find(|one| one.name.eq_ignore_ascii_case(name));
        require_user(
            policy
                .ok_or_else(|| Error::not_found("not found"))?
                .visibility
                == Visibility::Anonymous,
        )?;
        let body: Value = if request.body().is_empty() {
            Value::Null
        } else {
            request.json()?
        };
        let args = body
            .get("args")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let args = args.map(|arg| arg.as_str().map_or_else(|| arg.to_string(), str::to_owned));
        let words = Vec::from_iter(
            [name.to_owned()]
                .into_iter()
                .chain(args)
                .map(String::into_bytes),
        );
        Response::json(&json!({"value": to_json(&self.call(&*words)?)}))
    }
}

fn require_user(is_optional: bool) -> Result<()> {
    match is_optional || signed_in_user().is_some() {
        true => Ok(()),
        false => Err(Error::unauthorized("sign in first")),
    }
}

fn segments(route: &Route) -> impl Iterator<Item = &'static str> {
    route.path.split_terminator('/').skip(1)
}

/// Sorts a literal before a parameter, and that before the rest of a path.
fn precedence(route: &Route) -> Vec<(bool, bool)> {
    segments(route)
        .map(|one| (one.starts_with('{'), one.starts_with("{*")))
        .collect()
}

/// The values of a route's parameters, if a path matches it.
fn parameters(route: &Route, mut path: &[String]) -> Option<Vec<(String, String)>> {
    let mut params = Vec::new();
    for segment in segments(route) {
        let count = if segment.starts_with("{*") {
            path.len().max(1)
        } else {
            1
        };
        let (taken, rest) = path.split_at_checked(count)?;
        match segment.strip_prefix('{') {
            Some(name) => params.push((name.trim_matches(['*', '}']).to_owned(), taken.join("/"))),
            None => (taken == [segment]).then_some(())?,
        }
        path = rest;
    }
    path.is_empty().then_some(params)
}
