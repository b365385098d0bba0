//! A client of a node's web listener.

use std::net::SocketAddr;

use serde_json::{Value, json};
use ureq::http::{HeaderMap, Request};

use crate::{Node, PATIENCE, eventually};

/// Sends requests to one web listener, with the same headers each time.
#[derive(Clone)]
pub struct Site {
    /// The listener's URL.
    pub url: String,
    agent: ureq::Agent,
    headers: Vec<(String, String)>,
}

/// A response of the web listener.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body, with invalid UTF-8 replaced.
    pub text: String,
}

impl Site {
    /// The web listener of a node, once it is open.
    pub fn of(node: &Node) -> Site {
        let url = || node.json("/v1/web")["url"].as_str().map(str::to_owned);
        Site::at(&eventually("the web listener to open", url))
    }

    /// The server at a URL.
    pub fn at(url: &str) -> Site {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .timeout_global(Some(PATIENCE));
        Site {
            url: url.to_owned(),
            agent: config.build().into(),
            headers: Vec::new(),
        }
    }

    /// The listener's address.
    pub fn address(&self) -> SocketAddr {
        let address = self
            .url
            .rsplit('/')
            .next()
            .and_then(|text| text.parse().ok());
        address.expect("the URL ends with an address")
    }

    /// A client that also sends this header.
    #[must_use]
    pub fn with(&self, name: &str, value: &str) -> Site {
        let mut site = self.clone();
        site.headers.push((name.into(), value.into()));
        site
    }

    /// A client that sends this token.
    #[must_use]
    pub fn signed_in(&self, token: &str) -> Site {
        self.with("authorization", &format!("Bearer {token}"))
    }

    /// Sends a request such as `GET /path`. Returns `None` if the connection fails.
    pub fn try_send(&self, request: &str, body: &str) -> Option<Response> {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let head = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url));
        let head = self
            .headers
            .iter()
            .fold(head, |head, (name, value)| head.header(name, value));
        let sent = match matches!(method, "POST" | "PUT") {
            true => self.agent.run(head.body(body).expect("a request")),
            false => self.agent.run(head.body(()).expect("a request")),
        };
        let (head, mut body) = sent.ok()?.into_parts();
        Some(Response {
            status: head.status.as_u16(),
            headers: head.headers,
            text: String::from_utf8_lossy(&body.read_to_vec().ok()?).into_owned(),
        })
    }

    /// Sends a request such as `POST /path` with a body.
    pub fn send(&self, request: &str, body: &str) -> Response {
        self.try_send(request, body)
            .expect("the web listener answers")
    }

    /// Gets a path.
    pub fn get(&self, path: &str) -> Response {
        self.send(&format!("GET {path}"), "")
    }

    /// Calls a public command or procedure, such as `desk/ADD`.
    pub fn call(&self, name: &str, args: &Value) -> Response {
        self.send(
            &format!("POST /_vnode/call/{name}"),
            &json!({"args": args}).to_string(),
        )
    }
}

impl Response {
    /// The body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|_| panic!("not JSON: {self:?}"))
    }

    /// The value of a header; empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }
}
