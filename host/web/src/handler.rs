//! Answers one request.

mod upgrade;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::{self, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use vnode_protocol::app::pattern::RESERVED;
use vnode_protocol::app::{Route, Visibility};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_runtime::observe::spans;
use vnode_runtime::router::once::Token;
use vnode_runtime::router::procedure::{self, HttpRequest, Input, Invoke, Liveness};

use crate::clients::{self, Place, Ticket};
use crate::cors::{self, Grant};
use crate::headers::text;
use crate::limits::Limit;
use crate::live::Question;
use crate::refusal::{Refusal, Shown, json_response};
use crate::route_socket::Accepted;
use crate::sessions::Session;
use crate::sign_in::{SignIn, Step};
use crate::sites::{Found, Lookup};
use crate::stored::{Answer, Transfer, names_file};
use crate::streaming::{Departure, Remainder};
use crate::watch::{Client, Watch};
use crate::{
    Response, Site, Sites, Web, compression, cookies, events, exchange, files, identity, path,
    proxies, socket, streaming, welcome,
};

/// The connection on which a request has arrived.
#[derive(Clone, Copy)]
pub(crate) struct Source {
    pub(crate) peer: IpAddr,
    pub(crate) executor: usize,
    /// The limit that the connection exceeds, for which its requests are refused.
    pub(crate) exceeded: Option<Limit>,
}

/// The state of a request that is being handled.
struct Handler<'a> {
    web: &'a Arc<Web>,
    sites: &'a Sites,
    request: &'a Parts,
    /// The decoded segments of its path, unless that is invalid.
    path: Option<Vec<Cow<'a, str>>>,
    client: IpAddr,
    source: Source,
    /// The site that the request is for, once that is known.
    site: Option<&'a Site>,
    /// The request's token, once that is verified.
    session: Option<Session>,
    grant: Grant,
    has_own_cors: bool,
    /// Whether the response is a static file, whose memory all clients share.
    is_file: bool,
    /// Whether the guest has been called, so that a refusal may be its own.
    has_run: bool,
    /// The request's body, if its route streams it.
    upload: Option<vnode_outbound::Body>,
    departure: Option<Departure>,
    /// Links the procedure of a handshake to its socket.
    liveness: Liveness,
    sequel: Sequel,
}

/// What the connection sends after a response's headers.
pub(crate) enum Sequel {
    /// An ordinary body.
    Body,
    /// A body that a procedure is still producing.
    Stream(Box<Remainder>),
    /// The bytes of a stored file, and what counts them against their client.
    File(Box<(vnode_outbound::Body, Option<Ticket>)>),
    /// A WebSocket.
    Socket(Box<(Client, Option<Place>)>),
    /// The WebSocket of a route.
    RouteSocket(Box<Accepted>),
    /// The events of a live query.
    Events(Box<(Client, Watch<()>, Option<Place>)>),
}

/// The kind of resource that a request addresses.
enum Target<'a> {
    Mounted(Found<'a>),
    Public(GuestCommand, Visibility),
    /// The name of a live query.
    Events(String),
    /// The last segment of a signed URL.
    Signed(String),
    Description,
    SignIn(Step),
}

/// Answers a request.
pub(crate) async fn handle(
    web: &Arc<Web>,
    source: Source,
    request: Request<Incoming>,
    departure: Departure,
) -> (Response, Sequel) {
    let ((request, body), sites) = (request.into_parts(), web.sites());
    let mut handler = Handler {
        web,
        sites: &sites,
        request: &request,
        path: path::segments(request.uri.path()),
        client: proxies::client_address(&web.settings.proxies, source.peer, &request.headers),
        source,
        site: None,
        session: None,
        grant: Grant::default(),
        has_own_cors: false,
        is_file: false,
        has_run: false,
        upload: None,
        departure: Some(departure),
        liveness: Liveness::None,
        sequel: Sequel::Body,
    };
    let responded = handler.respond(body).await;
    let mut response = responded.unwrap_or_else(|refusal| handler.refuse(refusal).0);
    if request.method == Method::HEAD
        && !matches!(handler.sequel, Sequel::Stream(_) | Sequel::File(_))
    {
        exchange::omit_body(&mut response, handler.is_file);
    }
    let headers = response.headers_mut();
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    cookies::adapt_to_localhost(&request.headers, headers);
    handler.grant.add_to(headers);
    let class = usize::from(response.status().as_u16() / 100).saturating_sub(2);
    if let Some(count) = web.responses.get(class) {
        count.fetch_add(1, Relaxed);
    }
    (response, handler.sequel)
}

impl<'a> Handler<'a> {
    /// The response, which counts against its client until the connection has sent it.
    async fn respond(&mut self, body: Incoming) -> Result<Response, Refusal> {
        // CORS comes before the limits, or a page would see their refusals as network errors.
        let (request, target) = (self.request, self.find());
        self.has_own_cors =
            matches!(&target, Some(Target::Mounted(Found::Route(one, _))) if one.has_own_cors());
        if let Some(site) = self.site.filter(|_| !self.has_own_cors) {
            self.grant = Grant::of(&site.settings.cors, &request.headers);
            if let Some(method) = cors::preflight_method(request) {
                return self.grant.preflight(method, request);
            }
        }
        if let Some(limit) = self.source.exceeded {
            return Err(Refusal::over(limit, self.client));
        }
        let mut ticket = self.web.clients.begin(self.client)?;
        let mut response = match self.answer(target, body, &mut ticket).await {
            Ok(response) => {
                // A framework in the guest turns an exception into a response of its own.
                if response.status() == StatusCode::INTERNAL_SERVER_ERROR
                    && let Some(site) = self.site
                {
                    self.web.note_failure(site);
                }
                response
            }
            Err(refusal) => Box::pin(self.shape(refusal)).await,
        };
        if !matches!(self.sequel, Sequel::Body) {
            match &mut self.sequel {
                Sequel::Stream(remainder) => remainder.ticket = Some(ticket),
                Sequel::File(file) => file.1 = Some(ticket),
                _ => {}
            }
            return Ok(response);
        }
        if !self.is_file {
            ticket.release();
            match ticket.hold(response.body().len()) {
                Err(refusal) if !request.method.is_safe() => return Err(refusal.after_write()),
                held => held?,
            }
            if compression::applies_to(&response) && !self.may_probe_secrets() {
                Box::pin(compression::apply(
                    self.web,
                    &request.headers,
                    &mut response,
                ))
                .await;
            }
        }
        Ok(response.map(|body| ticket.attach(body)))
    }

    async fn answer(
        &mut self,
        target: Option<Target<'a>>,
        body: Incoming,
        ticket: &mut Ticket,
    ) -> Result<Response, Refusal> {
        let request = self.request;
        let (site, target) = match (self.site, target) {
            _ if self.path.is_none() => return Err(Refusal::invalid("the path is invalid")),
            (Some(site), Some(target)) => (site, target),
            _ if self.is_for_socket() => return self.open_socket(),
            _ if self.web.runtime.services().next().is_none() => {
                return welcome::respond(self.lookup().is_some_and(|one| one.wants_page));
            }
            _ => return Err(self.not_found()),
        };
        let is_open = matches!(&target, Target::Mounted(Found::Route(one, _)) if one.is_cross_site)
            || matches!(&target, Target::SignIn(Step::Posted(_)));
        if !is_open && self.is_forged() {
            return Err(cors::forbidden());
        }
        match target {
            Target::Mounted(Found::File(file, path)) => {
                self.is_file = true;
                Ok(files::respond(self.web, file, &path, &request.headers).await)
            }
            Target::Mounted(Found::Directory) => self.add_slash(),
            Target::Mounted(Found::OtherMethods(methods)) => {
                Err(other_methods(&methods.join(", ")))
            }
            Target::Mounted(Found::Route(route, params)) if route.is_socket() => {
                Box::pin(self.upgrade(site, (route, params), ticket)).await
            }
            Target::Mounted(Found::Route(route, params)) => {
                self.run_route(site, (route, params), (body, ticket)).await
            }
            Target::Signed(token) => {
                let transfer = Transfer::new(self.web, site, request, ticket);
                Ok(self.send_file(Box::pin(transfer.for_url(&token, body)).await?))
            }
            Target::SignIn(step) if request.method != step.method() => {
                Err(other_methods(step.method().as_str()))
            }
            Target::SignIn(step) => {
                let body = match step {
                    Step::Posted(_) => {
                        exchange::read_body(body, &self.web.settings, ticket).await?
                    }
                    _ => Vec::new(),
                };
                let sign_in = SignIn {
                    body,
                    web: self.web,
                    site,
                    request,
                    origin: self.own_origin(),
                };
                Box::pin(sign_in.answer(step)).await
            }
            Target::Events(_) | Target::Description if request.method != Method::GET => {
                Err(other_methods("GET"))
            }
            Target::Events(name) => self.open_events((site, name), ticket).await,
            Target::Description => Ok(json_response(StatusCode::OK, site.describe().to_string())),
            Target::Public(..) if request.method != Method::POST => Err(other_methods("POST")),
            Target::Public(command, visibility) => {
                self.run_public(site, (command, visibility), (body, ticket))
                    .await
            }
        }
    }

    /// Finds the request's target, and its site, which may be known even without a target.
    fn find(&mut self) -> Option<Target<'a>> {
        let (site, target) = match self.path.as_deref()? {
            [first, kind, service, rest @ ..] if first == RESERVED => {
                let public = |name: &str| self.sites.public(service, name);
                let target = match (&**kind, rest) {
                    ("call", [name]) => public(name)
                        .map(|(_, command, visibility)| Target::Public(command, visibility)),
                    ("watch", [name]) => public(name).map(|_| Target::Events(name.to_string())),
                    ("file", [token]) => Some(Target::Signed(token.to_string())),
                    ("openapi", []) => Some(Target::Description),
                    ("sign-in", [name]) => Some(Target::SignIn(Step::Begin(name.to_string()))),
                    ("sign-in", [name, last]) if last == "callback" => {
                        Some(Target::SignIn(match self.request.method == Method::POST {
                            true => Step::Posted(name.to_string()),
                            false => Step::Callback(name.to_string()),
                        }))
                    }
                    ("session", []) => Some(Target::SignIn(Step::Collect)),
                    _ => None,
                };
                (self.sites.named(service), target)
            }
            _ => {
                let lookup = self.lookup()?;
                let (site, found) = self.sites.find(&lookup).unzip();
                (
                    site.or_else(|| self.sites.nearest(&lookup)),
                    found.map(Target::Mounted),
                )
            }
        };
        self.site = site;
        target
    }

    /// The refusal of a request that has no target.
    fn not_found(&self) -> Refusal {
        match self.path.as_deref() {
            Some([first, kind, _, name])
                if first == RESERVED && matches!(&**kind, "call" | "watch") =>
            {
                Refusal::no_public(name)
            }
            _ => Refusal::not_found(),
        }
    }

    /// Returns `None` if the path is invalid or belongs to the host.
    fn lookup(&self) -> Option<Lookup<'_>> {
        let (Parts { uri, headers, .. }, path) = (self.request, self.path.as_deref()?);
        let host = uri
            .host()
            .or_else(|| text(headers, header::HOST)?.split(':').next());
        path.first()
            .is_none_or(|first| first != RESERVED)
            .then(|| Lookup {
                method: self.method(),
                host: host.unwrap_or_default().trim_end_matches('.'),
                path,
                ends_with_slash: uri.path().ends_with('/'),
                wants_page: text(headers, header::ACCEPT)
                    .is_some_and(|one| one.contains("text/html")),
                wants_socket: crate::headers::has(headers, header::UPGRADE, "websocket"),
            })
    }

    /// The method by which the request is routed.
    fn method(&self) -> &str {
        let preflight = cors::preflight_method(self.request);
        match preflight.map_or(Ok(self.request.method.as_str()), HeaderValue::to_str) {
            Ok("HEAD") => "GET",
            method => method.unwrap_or_default(),
        }
    }

    fn is_for_socket(&self) -> bool {
        self.path
            .as_ref()
            .is_some_and(|path| *path == [RESERVED, "socket"])
    }

    /// The scheme and the host that the client has addressed.
    fn own_origin(&self) -> String {
        let (trusted, peer) = (&self.web.settings.proxies, self.source.peer);
        let Parts { uri, headers, .. } = self.request;
        let is_secure = self.web.has_tls() || proxies::was_secure(trusted, peer, headers);
        let host = proxies::original_host(trusted, peer, headers)
            .or_else(|| uri.authority().map(Authority::as_str))
            .or_else(|| text(headers, header::HOST))
            .filter(|host| host.parse::<Authority>().is_ok());
        let scheme = if is_secure { "https" } else { "http" };
        format!("{scheme}://{}", host.unwrap_or("localhost"))
    }

    fn foreign_origin(&self) -> Option<HeaderValue> {
        let (trusted, headers) = (&self.web.settings.proxies, &self.request.headers);
        cors::foreign_origin(
            self.request,
            proxies::original_host(trusted, self.source.peer, headers),
        )
    }

    /// Whether a page of an origin that is not allowed has sent the request.
    fn is_from_stranger(&self) -> bool {
        !self.grant.is_given() && self.foreign_origin().is_some()
    }

    /// Whether this is a write from an origin that is not allowed (CSRF). CORS alone does not stop
    /// it, because browsers submit forms, with cookies, without a preflight request.
    fn is_forged(&self) -> bool {
        !self.request.method.is_safe() && self.is_from_stranger()
    }

    /// Whether another site could guess at a user's secrets from compressed sizes (BREACH).
    fn may_probe_secrets(&self) -> bool {
        self.request.headers.contains_key(header::COOKIE) && self.is_from_stranger()
    }

    /// Counts a long-lived response through a proxy as a connection of the real client.
    fn place(&self) -> Result<Option<Place>, Refusal> {
        let place = (self.client != self.source.peer).then(|| self.web.clients.place(self.client));
        place
            .transpose()
            .map_err(|limit| Refusal::over(limit, self.client))
    }

    fn client(&self, foreign_origin: Option<HeaderValue>) -> Result<Client, Refusal> {
        Ok(Client {
            web: Arc::clone(self.web),
            address: self.client,
            executor: self.source.executor,
            token: identity::token_of(&self.request.headers)?.map(str::to_owned),
            foreign_origin,
            version: socket::Version::of(self.request),
            wake: Arc::default(),
        })
    }

    /// A socket serves all services, so each of its messages is checked against its origin too.
    fn open_socket(&mut self) -> Result<Response, Refusal> {
        let (response, origin) = (socket::accept(self.request)?, self.foreign_origin());
        if let Some(origin) = &origin {
            let allowed = self
                .sites
                .iter()
                .flat_map(|site| site.settings.cors.iter().cloned());
            cors::check_origin(&allowed.collect(), origin)?;
        }
        self.sequel = Sequel::Socket(Box::new((self.client(origin)?, self.place()?)));
        Ok(response)
    }

    async fn open_events(
        &mut self,
        (site, name): (&Site, String),
        ticket: &Ticket,
    ) -> Result<Response, Refusal> {
        let question = Question {
            service: site.service.name().to_owned(),
            name,
            args: events::arguments(self.request.uri.query().unwrap_or_default())?,
        };
        let (client, place) = (self.client(None)?, self.place()?);
        let watch = Box::pin(Watch::open(&client, question, ticket)).await?;
        self.sequel = Sequel::Events(Box::new((client, watch, place)));
        Ok(events::response())
    }

    async fn run_route(
        &mut self,
        site: &Site,
        (route, params): (&Route, Vec<(String, String)>),
        (body, ticket): (Incoming, &mut Ticket),
    ) -> Result<Response, Refusal> {
        let caller = match self.authenticate(site, route.is_anonymous, ticket).await {
            // Treat an unknown token as anonymous on a catch-all route. A guest with its own router
            // may also issue its own tokens.
            Err(refusal)
                if route.is_anonymous && route.is_catch_all() && refusal.is_unauthorized() =>
            {
                None
            }
            caller => caller?,
        };
        let settings = &self.web.settings;
        let body = match site.manifest().uploads.get(&route.procedure) {
            Some(max) => {
                self.upload = Some(streaming::upload(body, *max, self.web, ticket)?);
                Vec::new()
            }
            None => exchange::read_body(body, settings, ticket).await?,
        };
        self.has_run = true;
        if let Some(binding) = &route.binding {
            let query = exchange::query_pairs(self.request, binding)?;
            let args = binding
                .arguments(&params, &query, &body)
                .map_err(|why| Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, "INVALID", why))?;
            return self.call_command(site, route, args, caller).await;
        }
        let response = self.call_route(site, (route, params), body, caller).await?;
        if !names_file(&response) {
            return Ok(response);
        }
        self.sequel = Sequel::Body;
        let transfer = Transfer::new(self.web, site, self.request, ticket);
        Ok(self.send_file(Box::pin(transfer.for_route(response.into_parts().0.headers)).await?))
    }

    fn send_file(&mut self, (response, bytes): Answer) -> Response {
        self.sequel = bytes.map_or(Sequel::Body, |bytes| Sequel::File(Box::new((bytes, None))));
        response
    }

    async fn call_route(
        &mut self,
        site: &Site,
        (route, params): (&Route, Vec<(String, String)>),
        body: Vec<u8>,
        caller: Option<Arc<str>>,
    ) -> Result<Response, Refusal> {
        let target = site
            .command(&self.sites.table, &route.procedure)
            .ok_or_else(Refusal::not_found)?;
        let (method, params) = match route.is_catch_all() {
            true => (
                self.request.method.as_str(),
                vec![
                    ("origin".to_owned(), self.own_origin()),
                    ("mount".to_owned(), site.mount.prefix().to_owned()),
                ],
            ),
            false => (self.method(), params),
        };
        let request = HttpRequest {
            body,
            method: method.to_owned(),
            path: self.request.uri.path().to_owned(),
            params,
            query: self.request.uri.query().unwrap_or_default().to_owned(),
            headers: exchange::headers_of(self.request),
            client: self.client.to_string(),
        };
        // A refused request must not use up the key with which its client will retry it.
        let token = match route.is_for_errors() {
            true => None,
            false => exchange::idempotency_token(self.request)?,
        };
        self.invoke(site, target, Input::Request(request), (caller, token))
            .await
    }

    /// Serves a route that leads straight to a command.
    async fn call_command(
        &mut self,
        site: &Site,
        route: &Route,
        args: Vec<Vec<u8>>,
        caller: Option<Arc<str>>,
    ) -> Result<Response, Refusal> {
        let target = site.command(&self.sites.table, &route.procedure);
        let (target, input) = (target.ok_or_else(Refusal::not_found)?, Input::Args(args));
        let token = exchange::idempotency_token(self.request)?;
        let (invoke, _) = self.admit(target, input, (caller, token))?;
        let (runtime, trace) = (&self.web.runtime, self.trace());
        let serving =
            spans::continuing_untrusted(runtime, trace, procedure::serve(runtime, invoke));
        exchange::respond_with_value(serving.await, site.manifest())
    }

    async fn run_public(
        &mut self,
        site: &Site,
        (target, visibility): (GuestCommand, Visibility),
        (body, ticket): (Incoming, &mut Ticket),
    ) -> Result<Response, Refusal> {
        let caller = self
            .authenticate(site, visibility == Visibility::Anonymous, ticket)
            .await?;
        let is_typed = self.request.uri.query() == Some("typed=true");
        let spec = self.sites.table.spec(target).filter(|_| is_typed);
        let typed = spec.and_then(|spec| site.manifest().signatures.get(&spec.name));
        let body = exchange::read_body(body, &self.web.settings, ticket).await?;
        let args = exchange::arguments(&body, typed)?;
        drop(body);
        exchange::check_arity(self.web, self.sites, target, args.len())?;
        let token = exchange::idempotency_token(self.request)?;
        self.invoke(site, target, Input::Args(args), (caller, token))
            .await
    }

    async fn authenticate(
        &mut self,
        site: &Site,
        is_optional: bool,
        ticket: &Ticket,
    ) -> Result<Option<Arc<str>>, Refusal> {
        let token = identity::token_of(&self.request.headers)?;
        let user = identity::authenticate(self.web, site, token, is_optional).await?;
        let caller = identity::admit(user.as_ref(), ticket);
        self.session = user.map(|user| user.session);
        caller
    }

    /// The call of a request that has arrived completely, and its session.
    fn admit(
        &mut self,
        target: GuestCommand,
        input: Input,
        (caller, token): (Option<Arc<str>>, Option<Token>),
    ) -> Result<(Invoke, Option<Session>), Refusal> {
        // The token may have been revoked while the body arrived.
        let session = self.session.take().filter(|_| caller.is_some());
        session.as_ref().map_or(Ok(()), |one| one.check(self.web))?;
        let invoke = Invoke {
            target,
            input,
            caller,
            address: Some(clients::network(self.client)),
            token,
            executor: Some(self.source.executor),
            liveness: self.liveness.clone(),
            exchange: None,
        };
        Ok((invoke, session))
    }

    fn trace(&self) -> Option<&'a [u8]> {
        (self.request.headers.get(spans::HEADER)).map(HeaderValue::as_bytes)
    }

    async fn invoke(
        &mut self,
        site: &Site,
        target: GuestCommand,
        input: Input,
        sender: (Option<Arc<str>>, Option<Token>),
    ) -> Result<Response, Refusal> {
        let ((invoke, session), trace) = (self.admit(target, input, sender)?, self.trace());
        let (runtime, manifest) = (&self.web.runtime, site.manifest());
        let Some(departure) = self.departure.take_if(|_| manifest.has_operations) else {
            let serving =
                spans::continuing_untrusted(runtime, trace, procedure::serve(runtime, invoke));
            return exchange::respond(serving.await, manifest, self.has_own_cors);
        };
        let running = streaming::run(runtime, invoke, trace, self.upload.take(), departure);
        let (outcome, mut remainder) = Box::pin(running).await?;
        let response = exchange::respond(outcome, manifest, self.has_own_cors)?;
        // Only event streams are cut off when their token is revoked. Any other response may be the
        // reply to the revocation itself.
        let kind = text(response.headers(), header::CONTENT_TYPE).unwrap_or_default();
        if let Some(session) = session.filter(|_| kind.starts_with("text/event-stream")) {
            remainder = remainder.map(|mut rest| {
                rest.body = streaming::until_revoked(rest.body, session, self.web);
                rest
            });
        }
        self.sequel = remainder.map_or(Sequel::Body, Sequel::Stream);
        Ok(response)
    }

    fn add_slash(&self) -> Result<Response, Refusal> {
        // A relative location cannot name another host, whatever the path is.
        let (uri, mut response) = (&self.request.uri, Response::default());
        let name = uri.path().rsplit('/').next().unwrap_or_default();
        let query = uri
            .query()
            .map(|query| format!("?{query}"))
            .unwrap_or_default();
        let location = HeaderValue::try_from(format!("./{name}/{query}").into_bytes());
        let location = location.map_err(|_| Refusal::invalid("the path is invalid"))?;
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response.headers_mut().insert(header::LOCATION, location);
        Ok(response)
    }

    /// Lets an error route answer in place of the host's own 401, 404 or 405.
    async fn shape(&mut self, refusal: Refusal) -> Response {
        let (own, shown) = self.refuse(refusal);
        let may_shape =
            matches!(own.status().as_u16(), 401 | 404 | 405) && !self.has_run && !self.is_forged();
        let site = self.site.filter(|_| may_shape);
        let route = site.and_then(|site| site.error_route(&self.lookup()?));
        let Some((site, route)) = site.zip(route) else {
            return own;
        };
        let params = shown.to_params(own.status());
        let called = self
            .call_route(site, (route, params), Vec::new(), None)
            .await;
        // If the error route fails, `refuse` logs that. The client gets the original refusal, which
        // is more useful to it.
        let Ok(mut shaped) = called.map_err(|failure| self.refuse(failure)) else {
            return own;
        };
        for name in [header::ALLOW, header::WWW_AUTHENTICATE] {
            if let Some(value) = own.headers().get(&name) {
                shaped.headers_mut().entry(name).or_insert(value.clone());
            }
        }
        shaped
    }

    fn refuse(&self, refusal: Refusal) -> (Response, Shown) {
        let shown = refusal.show(self.web, self.site.map(|site| site.service.name()));
        (refusal.into_response(&shown), shown)
    }
}

fn other_methods(allowed: &str) -> Refusal {
    let message = format!("this path allows only {allowed}");
    let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "INVALID", message);
    match HeaderValue::from_str(allowed) {
        Ok(allowed) => refusal.with(header::ALLOW, allowed),
        Err(_) => refusal,
    }
}
