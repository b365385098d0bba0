//! Leads a browser through the OpenID Connect code flow with PKCE.
//!
//! It ends with a token of the service for the user `ISSUER|SUBJECT`. The token waits in a cookie
//! until the page collects it, so it appears in no URL, and no link can plant one.

mod redemption;

use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use vnode_access::app::code_flow::{Attempt, is_local_page};
use vnode_protocol::app::pattern::RESERVED;
use vnode_runtime::router::sessions;

use self::redemption::{Redemption, failed, form};
use crate::provider::Provider;
use crate::refusal::{Refusal, json_response};
use crate::{Response, Site, Web, headers};

/// A cookie's name before that of its service, and its lifetime in seconds.
type Cookie = (&'static str, u32);
const ATTEMPT: Cookie = ("vnode-sign-in", 900);
const SESSION: Cookie = ("vnode-session", 120);

/// One of the flow's requests. The first two name their provider.
pub(crate) enum Step {
    Begin(String),
    Callback(String),
    Collect,
}

impl Step {
    pub(crate) fn method(&self) -> Method {
        match self {
            Step::Begin(_) | Step::Callback(_) => Method::GET,
            Step::Collect => Method::POST,
        }
    }
}

/// A request of the flow.
pub(crate) struct SignIn<'a> {
    pub(crate) web: &'a Web,
    pub(crate) site: &'a Site,
    pub(crate) request: &'a Parts,
    /// The scheme and the host that the browser has addressed.
    pub(crate) origin: String,
}

impl SignIn<'_> {
    pub(crate) async fn answer(&self, step: Step) -> Result<Response, Refusal> {
        let mut response = match step {
            Step::Begin(name) => self.begin(&name).await?,
            Step::Callback(name) => self.finish(&name).await?,
            Step::Collect => {
                let body = json!({"token": self.cookie(SESSION)});
                let response = json_response(StatusCode::OK, body.to_string());
                self.with_cookie(response, SESSION, None)
            }
        };
        headers::set(response.headers_mut(), header::CACHE_CONTROL, "no-store");
        Ok(response)
    }

    async fn begin(&self, name: &str) -> Result<Response, Refusal> {
        #[derive(Deserialize)]
        struct Query {
            #[serde(rename = "return")]
            page: Option<String>,
        }
        let provider = self.provider(name)?;
        let page = self.query::<Query>()?.page.unwrap_or_else(|| "/".into());
        if !is_local_page(&page) {
            return Err(Refusal::invalid(
                "`return` must be a percent-encoded path of this site, such as /cart",
            ));
        }
        let endpoints = self.web.issuers.endpoints(self.web, &provider.issuer).await;
        let url = endpoints.map_err(failed)?.authorization;
        let attempt = Attempt::begin(name, page);
        let attempt = attempt.map_err(|why| Refusal::internal(why.to_string()))?;
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &provider.client_id),
            ("redirect_uri", &self.callback_url(name)),
            ("scope", format!("openid {}", provider.scopes).trim_end()),
            ("state", &attempt.state()),
            ("nonce", &attempt.nonce()),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if url.contains('?') { '&' } else { '?' };
        let response = redirect(&format!("{url}{separator}{query}"));
        Ok(self.with_cookie(response, ATTEMPT, Some(attempt.cookie())))
    }

    async fn finish(&self, name: &str) -> Result<Response, Refusal> {
        #[derive(Deserialize)]
        struct Query {
            state: Option<String>,
            code: Option<String>,
            error: Option<String>,
        }
        let (provider, query) = (self.provider(name)?, self.query::<Query>()?);
        let known = self.cookie(ATTEMPT).zip(query.state.as_deref());
        let attempt = known.and_then(|(cookie, state)| Attempt::resume(name, cookie, state));
        let attempt = attempt.ok_or_else(|| {
            Refusal::invalid("this sign-in has expired, or began in another browser; start again")
        })?;
        let token = match (query.code, query.error.as_deref()) {
            // The user has declined.
            (_, Some("access_denied")) => None,
            (Some(code), None) => Some(self.token_for(&code, (name, &provider), &attempt).await?),
            (_, error) => {
                let error = error.unwrap_or("no code");
                return Err(failed(format!("{name} has answered {error:.64?}")));
            }
        };
        let response = self.with_cookie(redirect(attempt.page()), ATTEMPT, None);
        Ok(self.with_cookie(response, SESSION, token.as_deref()))
    }

    async fn token_for(
        &self,
        code: &str,
        (name, provider): (&str, &Provider),
        attempt: &Attempt<'_>,
    ) -> Result<String, Refusal> {
        let (web, service) = (self.web, &*self.site.service);
        let redemption = Redemption {
            web,
            service,
            provider,
            attempt,
        };
        let (id, claims) = redemption.identify(code, &self.callback_url(name)).await?;
        let lifetime = provider.session_seconds;
        let token = sessions::begin(&web.runtime, service, (&id, &claims), lifetime).await;
        token.map_err(|why| Refusal::internal(why.to_string()))
    }

    fn provider(&self, name: &str) -> Result<Provider, Refusal> {
        let view = self.web.runtime.view();
        let app = view.map().app(self.site.service.name());
        let json = app.and_then(|app| app.providers.get(name));
        Provider::parse(name, json.ok_or_else(Refusal::not_found)?).map_err(Refusal::internal)
    }

    fn query<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        serde_html_form::from_str(self.request.uri.query().unwrap_or_default())
            .map_err(|_| Refusal::invalid("the query is invalid"))
    }

    /// Each provider has its own, so that one cannot pass off another's answer (RFC 9700, 4.4).
    fn callback_url(&self, name: &str) -> String {
        let (origin, service) = (&self.origin, self.site.service.name());
        format!("{origin}/{RESERVED}/sign-in/{service}/{name}/callback")
    }

    /// A cookie's name, and what its prefix demands. That keeps other subdomains from setting it.
    fn name_of(&self, (name, _): Cookie) -> (String, &'static str) {
        let service = self.site.service.name();
        match self.origin.starts_with("https:") {
            true => (format!("__Host-{name}-{service}"), "; Secure"),
            false => (format!("{name}-{service}"), ""),
        }
    }

    fn cookie(&self, cookie: Cookie) -> Option<&str> {
        let (name, _) = self.name_of(cookie);
        let lines = self.request.headers.get_all(header::COOKIE).into_iter();
        lines
            .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
            .filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
            .find_map(|(one, value)| (one == name).then_some(value))
    }

    /// Sets a cookie, or removes it.
    fn with_cookie(&self, mut response: Response, cookie: Cookie, value: Option<&str>) -> Response {
        let (name, secure) = self.name_of(cookie);
        let (value, seconds) = value.map_or(("", 0), |value| (value, cookie.1));
        let line =
            format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Lax{secure}");
        if let Ok(line) = HeaderValue::try_from(line) {
            response.headers_mut().append(header::SET_COOKIE, line);
        }
        response
    }
}

fn redirect(location: &str) -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::SEE_OTHER;
    headers::set(response.headers_mut(), header::LOCATION, location);
    response
}
