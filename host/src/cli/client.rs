//! The CLI's client for one node's HTTP API, and its errors.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use vnode_access::Credentials;
use vnode_api::node::ReadinessQuery;
use vnode_api::problem::Problem;
use vnode_api::routes::{self, Method, Payload, Request, media};

use super::trust;

/// Maximum size of a response body. The largest possible coverage reply fits within it when encoded
/// as JSON.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// The head of a response, or why there is none.
type Sent = Result<ureq::http::Response<ureq::Body>, ureq::Error>;

/// An HTTP client for one node.
pub(super) struct Client {
    agent: ureq::Agent,
    endpoint: String,
    timeout: Duration,
    ca_file: Option<PathBuf>,
}

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    /// The endpoint is not a valid HTTP address.
    #[error(
        "{endpoint:?} is not the HTTP address of a node\n  next: write it like \
         http://127.0.0.1:7380"
    )]
    Endpoint {
        /// The endpoint as given.
        endpoint: String,
    },
    /// The connection failed.
    #[error(
        "no node answers\n  in: {url}\n  next: is a node running? start one with `host run`, \
         or name another with -e URL"
    )]
    Unreachable {
        /// The request's URL.
        url: String,
        /// The underlying connection error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error(transparent)]
    CaFile(#[from] trust::CaFileError),
    /// The TLS handshake failed.
    #[error(
        "no TLS connection: {why}\n  in: {url}\n  next: {}",
        trust::advice(why)
    )]
    Tls {
        /// The request's URL.
        url: String,
        /// The error from rustls.
        why: rustls::Error,
    },
    /// The node closed the connection during an upload, probably because the body is too large.
    #[error(
        "the node closed the connection before receiving all {bytes} bytes\n  in: {url}\n  next: \
         the node rejects components larger than its component_bytes_max; see `host config show` \
         for that limit"
    )]
    CutOff {
        /// The request's URL.
        url: String,
        /// Size of the request body.
        bytes: usize,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The request timed out.
    #[error("no answer within {}\n  in: {url}\n  next: the command may still run; retry, or wait longer with --timeout", humantime::format_duration(*timeout))]
    Timeout {
        /// The request's URL.
        url: String,
        /// The timeout that expired.
        timeout: Duration,
    },
    /// The response is not from a node's HTTP API.
    #[error(
        "the response is not from a node's HTTP API\n  in: {url}\n  next: use the HTTP address; it \
         is the RESP port plus one unless --http is set"
    )]
    Foreign {
        /// The request's URL.
        url: String,
        /// Why the response could not be parsed.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The node returned an error status.
    #[error("{detail}{}", hint.as_ref().map(|hint| format!("\n  next: {hint}")).unwrap_or_default())]
    Refused {
        /// HTTP status.
        status: u16,
        /// The node's description of the problem.
        detail: String,
        /// The node's suggested next step.
        hint: Option<String>,
        /// The whole response body, or null if it was not JSON.
        body: Value,
    },
}

impl ClientError {
    /// Whether a retry may succeed: the node was unreachable, timed out, or returned 503.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Timeout { .. } | Self::Refused { status: 503, .. }
        )
    }
}

impl Client {
    /// A client of the node at `endpoint`.
    pub(super) fn new(endpoint: &str, timeout: Duration) -> Result<Self, ClientError> {
        Self::trusting(endpoint, timeout, None)
    }

    /// Like `new`, but verifies an `https://` endpoint against the CAs in `ca_file`.
    pub(super) fn trusting(
        endpoint: &str,
        timeout: Duration,
        ca_file: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let (endpoint, credentials) = split_credentials(endpoint.trim());
        let endpoint = endpoint.as_str();
        let credentials = Credentials::from_environment().or(credentials);
        let base = if endpoint.contains("://") {
            endpoint.to_owned()
        } else if endpoint.starts_with(':') {
            format!("http://127.0.0.1{endpoint}")
        } else {
            format!("http://{endpoint}")
        };
        let authority = base
            .strip_prefix("http://")
            .or_else(|| base.strip_prefix("https://"))
            .map(|rest| rest.trim_end_matches('/'));
        if authority.is_none_or(|rest| rest.is_empty() || rest.contains(['/', '?', '#', ' '])) {
            return Err(ClientError::Endpoint {
                endpoint: endpoint.into(),
            });
        }
        let ca_file = ca_file.filter(|_| base.starts_with("https://"));
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            // Ignore proxy environment variables: a proxy cannot reach this machine's loopback.
            .proxy(None)
            .tls_config(trust::tls_config(ca_file)?)
            .middleware(Authorize(credentials))
            .build();
        Ok(Self {
            agent: config.into(),
            endpoint: base.trim_end_matches('/').to_owned(),
            timeout,
            ca_file: ca_file.map(Path::to_owned),
        })
    }

    /// Returns a client for another node at `address` (`HOST:PORT`), with this client's scheme, CA
    /// and timeout.
    pub(super) fn elsewhere(&self, address: &str) -> Result<Self, ClientError> {
        let scheme = if self.uses_tls() { "https" } else { "http" };
        let address = address.trim_start_matches("http://");
        let endpoint = format!("{scheme}://{address}");
        Self::trusting(&endpoint, self.timeout, self.ca_file.as_deref())
    }

    /// Returns the CA file given with `--ca-cert`, if the endpoint uses TLS.
    pub(super) fn ca_file(&self) -> Option<&Path> {
        self.ca_file.as_deref()
    }

    /// Whether the endpoint is `https://`.
    pub(super) fn uses_tls(&self) -> bool {
        self.endpoint.starts_with("https://")
    }

    /// The `AUTH` command for RESP connections, if the cluster has users.
    pub(super) fn resp_login(&self) -> Option<redis::Cmd> {
        let credentials = Credentials::from_environment()?;
        let session = self.fetch(routes::show_session()).ok()?;
        let mut auth = redis::cmd("AUTH");
        auth.arg(credentials.user()).arg(credentials.secret());
        session.access_control.then_some(auth)
    }

    /// The node's base URL.
    pub(super) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Sends a request, and returns its reply.
    pub(super) fn fetch<R: DeserializeOwned>(
        &self,
        request: Request<'_, R>,
    ) -> Result<R, ClientError> {
        self.view(&self.send(request)?)
    }

    /// Like `fetch`, but also returns the reply as it was sent. `--format json` prints that,
    /// because a node of a later release may send more fields.
    pub(super) fn call<R: DeserializeOwned>(
        &self,
        request: Request<'_, R>,
    ) -> Result<(R, Value), ClientError> {
        let body = self.send(request)?;
        Ok((self.view(&body)?, body))
    }

    /// Sends a request, and returns its reply as untyped JSON.
    pub(super) fn send<R>(&self, request: Request<'_, R>) -> Result<Value, ClientError> {
        let (url, sent) = self.transmit(&request);
        match (sent, request.body) {
            // A node that rejects a body as too large stops reading it. The resulting connection
            // reset can discard the node's error response.
            (Err(ureq::Error::Io(source)), Payload::Bytes(body)) if is_cut_off(&source) => {
                let bytes = body.len();
                Err(ClientError::CutOff { url, bytes, source })
            }
            (sent, _) => self.answer(&url, sent),
        }
    }

    /// Sends a request whose reply is binary.
    pub(super) fn download(
        &self,
        request: Request<'_, media::Bytes>,
    ) -> Result<Vec<u8>, ClientError> {
        match self.transmit(&request) {
            (url, Ok(mut response)) if response.status().is_success() => {
                let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX);
                body.read_to_vec()
                    .map_err(|error| self.explain(&url, error))
            }
            (url, failed) => self.answer(&url, failed).map(|_| Vec::new()),
        }
    }

    /// Like `download`, but the reply is read while it arrives.
    pub(super) fn open(
        &self,
        request: Request<'_, media::Bytes>,
    ) -> Result<Box<dyn std::io::Read>, ClientError> {
        match self.transmit(&request) {
            (_, Ok(response)) if response.status().is_success() => {
                Ok(Box::new(response.into_body().into_reader()))
            }
            (url, failed) => self
                .answer(&url, failed)
                .map(|_| Box::new(std::io::empty()) as _),
        }
    }

    /// Sends a `PUT` request with a body that is read while it is sent.
    pub(super) fn upload<R: DeserializeOwned>(
        &self,
        request: Request<'_, R>,
        body: impl ureq::AsSendBody,
    ) -> Result<R, ClientError> {
        let url = format!("{}{}", self.endpoint, request.path);
        // This lets the node refuse the request before its body is sent.
        let head = self.agent.put(&url).header("expect", "100-continue");
        self.view(&self.answer(&url, head.query_pairs(request.query).send(body))?)
    }

    /// Returns whether the node is ready for commands, and the body of its `/readyz` response.
    pub(super) fn readiness(&self) -> Result<(bool, String), ClientError> {
        let (url, sent) = self.transmit(&routes::readiness(&ReadinessQuery::default()));
        let (status, text) = self.text(&url, sent)?;
        Ok((status.is_success(), text))
    }

    /// Sends a request. Also returns its URL for error messages, without the query.
    fn transmit<R>(&self, request: &Request<'_, R>) -> (String, Sent) {
        let url = format!("{}{}", self.endpoint, request.path);
        let query = || request.query.iter().cloned();
        let with_body = |head: ureq::RequestBuilder<ureq::typestate::WithBody>| match &request.body
        {
            Payload::Json(body) => head.query_pairs(query()).send_json(body),
            Payload::Bytes(body) => head.query_pairs(query()).send(*body),
        };
        let sent = match request.method {
            Method::GET => self.agent.get(&url).query_pairs(query()).call(),
            Method::DELETE => self.agent.delete(&url).query_pairs(query()).call(),
            Method::POST => with_body(self.agent.post(&url)),
            Method::PUT => with_body(self.agent.put(&url)),
            Method::PATCH => with_body(self.agent.patch(&url)),
        };
        (url, sent)
    }

    /// Deserializes a response into one of the API's types.
    pub(super) fn view<T: DeserializeOwned>(&self, body: &Value) -> Result<T, ClientError> {
        T::deserialize(body).map_err(|source| ClientError::Foreign {
            url: self.endpoint.clone(),
            source: source.into(),
        })
    }

    fn answer(&self, url: &str, sent: Sent) -> Result<Value, ClientError> {
        let (status, body) = self.text(url, sent)?;
        if !status.is_success() {
            let body: Value = serde_json::from_str(&body).unwrap_or_default();
            let problem = Problem::deserialize(&body).unwrap_or_default();
            let detail = [problem.detail, problem.title]
                .into_iter()
                .find(|text| !text.is_empty());
            let detail = detail.unwrap_or_else(|| format!("the node returned {status} for {url}"));
            return Err(ClientError::Refused {
                status: status.as_u16(),
                detail: match problem.code {
                    // Put the error code before the message, as in the error reply that a Redis
                    // client gets.
                    Some(code) if !detail.starts_with(&code) => format!("{code} {detail}"),
                    _ => detail,
                },
                hint: problem.hint,
                body,
            });
        }
        if body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&body).map_err(|source| ClientError::Foreign {
            url: url.into(),
            source: source.into(),
        })
    }

    fn text(&self, url: &str, sent: Sent) -> Result<(ureq::http::StatusCode, String), ClientError> {
        let mut response = sent.map_err(|error| self.explain(url, error))?;
        let body = response
            .body_mut()
            .with_config()
            .limit(RESPONSE_BYTES_MAX)
            .read_to_string();
        let body = body.map_err(|error| self.explain(url, error))?;
        Ok((response.status(), body))
    }

    fn explain(&self, url: &str, error: ureq::Error) -> ClientError {
        let url = url.to_owned();
        if let Some(why) = trust::handshake_error(&error).cloned() {
            return ClientError::Tls { url, why };
        }
        match error {
            ureq::Error::Timeout(_) => ClientError::Timeout {
                url,
                timeout: self.timeout,
            },
            ureq::Error::Io(source) => ClientError::Unreachable {
                url,
                source: source.into(),
            },
            ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => ClientError::Unreachable {
                url,
                source: error.into(),
            },
            ureq::Error::BadUri(_) => ClientError::Endpoint {
                endpoint: self.endpoint.clone(),
            },
            other => ClientError::Foreign {
                url,
                source: other.into(),
            },
        }
    }
}

/// Removes `USER:PASSWORD@` from an endpoint, because error messages show the endpoint.
fn split_credentials(endpoint: &str) -> (String, Option<Credentials>) {
    let (scheme, rest) = endpoint.split_at(endpoint.find("://").map_or(0, |at| at + 3));
    let Some((login, address)) = rest.rsplit_once('@') else {
        return (endpoint.to_owned(), None);
    };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let credentials = Credentials::new(Some(user.as_bytes()), password.as_bytes());
    (format!("{scheme}{address}"), Some(credentials))
}

/// Adds credentials to each request.
struct Authorize(Option<Credentials>);

impl ureq::middleware::Middleware for Authorize {
    fn handle(
        &self,
        mut request: ureq::http::Request<ureq::SendBody<'_>>,
        next: ureq::middleware::MiddlewareNext<'_>,
    ) -> Sent {
        let header = self.0.as_ref().map(Credentials::to_header);
        if let Some(mut value) =
            header.and_then(|one| ureq::http::HeaderValue::from_bytes(one.as_bytes()).ok())
        {
            value.set_sensitive(true);
            request
                .headers_mut()
                .insert(ureq::http::header::AUTHORIZATION, value);
        }
        next.handle(request)
    }
}

/// Whether the peer closed an established connection.
fn is_cut_off(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionReset | ConnectionAborted
    )
}
