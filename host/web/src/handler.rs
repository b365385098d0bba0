//! Answers one request.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use vnode_protocol::app::pattern::RESERVED;
use vnode_protocol::app::{Route, Visibility};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_runtime::observe::spans;
use vnode_runtime::router::procedure::{self, HttpRequest, Input, Invoke, Liveness};

use crate::clients::{self, Ticket};
use crate::cors::{self, Grant};
use crate::live::Question;
use crate::refusal::{Refusal, json_response};
use crate::sites::{Found, Lookup};
use crate::watch::{Client, Watch};
use crate::{Response, Site, Sites, Web, events, exchange, files, identity, path, socket};

/// The state of a request that is being handled.
struct Handler<'a> {
    web: &'a Arc<Web>,
    sites: &'a Sites,
    request: &'a Parts,
    client: IpAddr,
    executor: usize,
    /// The site that the request is for, once that is known.
    site: Option<&'a Site>,
    grant: Grant,
    /// Whether the response is a static file, whose memory all clients share.
    is_file: bool,
    sequel: Sequel,
}

/// What the connection sends after a response's headers.
pub(crate) enum Sequel {
    /// An ordinary body.
    Body,
    /// A WebSocket.
    Socket(Box<Client>),
    /// The events of a live query.
    Events(Box<(Client, Watch<()>)>),
}

/// The kind of resource that a request addresses.
enum Target<'a> {
    Mounted(Found<'a>),
    Public(GuestCommand, Visibility),
    /// The name of a live query.
    Events(String),
    Description,
}

/// Answers a request that came from `peer` to `executor`.
pub(crate) async fn handle(
    web: &Arc<Web>,
    (peer, executor): (IpAddr, usize),
    request: Request<Incoming>,
) -> (Response, Sequel) {
    let ((request, body), sites) = (request.into_parts(), web.sites());
    let mut handler = Handler {
        web,
        sites: &sites,
        request: &request,
        client: clients::client_address(&web.settings.proxies, peer, &request.headers),
        executor,
        site: None,
        grant: Grant::default(),
        is_file: false,
        sequel: Sequel::Body,
    };
    let mut response = match web.clients.begin(handler.client) {
        Some(ticket) => handler.respond(body, ticket).await,
        None => handler.refuse(Refusal::too_many()),
    };
    if request.method == Method::HEAD {
        let length = std::mem::take(response.body_mut()).len();
        response
            .headers_mut()
            .insert(header::CONTENT_LENGTH, length.into());
    }
    let headers = response.headers_mut();
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    handler.grant.add_to(headers);
    let class = usize::from(response.status().as_u16() / 100).saturating_sub(2);
    if let Some(count) = web.responses.get(class) {
        count.fetch_add(1, Relaxed);
    }
    (response, handler.sequel)
}

impl<'a> Handler<'a> {
    /// The response, which counts against its client until the connection has sent it.
    async fn respond(&mut self, body: Incoming, mut ticket: Ticket) -> Response {
        let answered = self.answer(body, &mut ticket).await;
        let response = answered.unwrap_or_else(|refusal| self.refuse(refusal));
        if !matches!(self.sequel, Sequel::Body) {
            return response;
        }
        if self.is_file || ticket.hold(response.body().len()) {
            return response.map(|body| ticket.attach(body));
        }
        self.refuse(match self.request.method.is_safe() {
            true => Refusal::too_many(),
            false => Refusal::response_dropped(),
        })
    }

    async fn answer(&mut self, body: Incoming, ticket: &mut Ticket) -> Result<Response, Refusal> {
        let (request, preflight) = (self.request, cors::preflight_method(self.request));
        if request
            .uri
            .path()
            .strip_prefix('/')
            .and_then(|path| path.strip_prefix(RESERVED))
            == Some("/socket")
        {
            return self.open_socket();
        }
        let method = match preflight.map_or(Ok(request.method.as_str()), HeaderValue::to_str) {
            Ok("HEAD") => "GET",
            method => method.unwrap_or_default(),
        };
        let (site, target) = self.find(method)?;
        self.site = Some(site);
        self.grant = Grant::of(&site.settings.cors, &request.headers);
        if let Some(method) = preflight {
            return self.grant.preflight(method, request);
        }
        self.grant.check(request)?;
        match target {
            Target::Mounted(Found::File(file, path)) => {
                self.is_file = true;
                Ok(files::respond(self.web, file, &path, &request.headers).await)
            }
            Target::Mounted(Found::Directory) => self.add_slash(),
            Target::Mounted(Found::OtherMethods(methods)) => {
                Err(other_methods(&methods.join(", ")))
            }
            Target::Mounted(Found::Route(route, params)) => {
                self.run_route(site, (route, params), (body, ticket)).await
            }
            Target::Events(_) | Target::Description if request.method != Method::GET => {
                Err(other_methods("GET"))
            }
            Target::Events(name) => self.open_events((site, name), ticket).await,
            Target::Description => Ok(json_response(StatusCode::OK, site.describe().to_string())),
            Target::Public(..) if method != "POST" => Err(other_methods("POST")),
            Target::Public(command, visibility) => {
                self.run_public(site, (command, visibility), (body, ticket))
                    .await
            }
        }
    }

    fn find(&self, method: &str) -> Result<(&'a Site, Target<'a>), Refusal> {
        let (uri, headers) = (&self.request.uri, &self.request.headers);
        let path =
            path::segments(uri.path()).ok_or_else(|| Refusal::invalid("the path is invalid"))?;
        let found = match path.as_slice() {
            [first, call, service, name] if first == RESERVED && call == "call" => {
                let found = self.sites.public(service, name);
                found.map(|(site, command, visibility)| (site, Target::Public(command, visibility)))
            }
            [first, watch, service, name] if first == RESERVED && watch == "watch" => {
                let found = self.sites.public(service, name);
                found.map(|(site, ..)| (site, Target::Events(name.to_string())))
            }
            [first, openapi, service] if first == RESERVED && openapi == "openapi" => self
                .sites
                .named(service)
                .map(|site| (site, Target::Description)),
            [first, ..] if first == RESERVED => None,
            path => {
                let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
                let host = uri.host().or_else(|| text(header::HOST)?.split(':').next());
                let found = self.sites.find(&Lookup {
                    method,
                    host: host.unwrap_or_default().trim_end_matches('.'),
                    path,
                    ends_with_slash: uri.path().ends_with('/'),
                    wants_page: text(header::ACCEPT).is_some_and(|one| one.contains("text/html")),
                });
                found.map(|(site, found)| (site, Target::Mounted(found)))
            }
        };
        found.ok_or_else(Refusal::not_found)
    }

    fn client(&self, foreign_origin: Option<HeaderValue>) -> Result<Client, Refusal> {
        Ok(Client {
            web: Arc::clone(self.web),
            address: self.client,
            executor: self.executor,
            token: identity::token_of(&self.request.headers)?.map(str::to_owned),
            foreign_origin,
            wake: Arc::default(),
        })
    }

    /// A socket serves all services, so each of its messages is checked against its origin too.
    fn open_socket(&mut self) -> Result<Response, Refusal> {
        let (response, origin) = (
            socket::accept(self.request)?,
            cors::foreign_origin(self.request),
        );
        if let Some(origin) = &origin {
            let allowed = self
                .sites
                .iter()
                .flat_map(|site| site.settings.cors.iter().cloned());
            cors::check_origin(&allowed.collect(), origin)?;
        }
        self.sequel = Sequel::Socket(Box::new(self.client(origin)?));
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
        let client = self.client(None)?;
        let watch = Box::pin(Watch::open(&client, question, ticket)).await?;
        self.sequel = Sequel::Events(Box::new((client, watch)));
        Ok(events::response())
    }

    async fn run_route(
        &self,
        site: &Site,
        (route, params): (&Route, Vec<(String, String)>),
        (body, ticket): (Incoming, &mut Ticket),
    ) -> Result<Response, Refusal> {
        let caller = self.authenticate(site, route.is_anonymous, ticket).await?;
        let target = site
            .command(&self.sites.table, &route.procedure)
            .ok_or_else(Refusal::not_found)?;
        let request = HttpRequest {
            body: exchange::read_body(body, &self.web.settings, ticket).await?,
            method: route.method.clone(),
            path: self.request.uri.path().to_owned(),
            params,
            query: self.request.uri.query().unwrap_or_default().to_owned(),
            headers: exchange::headers_of(self.request),
            client: self.client.to_string(),
        };
        self.invoke(site, target, Input::Request(request), caller)
            .await
    }

    async fn run_public(
        &self,
        site: &Site,
        (target, visibility): (GuestCommand, Visibility),
        (body, ticket): (Incoming, &mut Ticket),
    ) -> Result<Response, Refusal> {
        let caller = self
            .authenticate(site, visibility == Visibility::Anonymous, ticket)
            .await?;
        let args =
            exchange::arguments(&exchange::read_body(body, &self.web.settings, ticket).await?)?;
        exchange::check_arity(self.web, self.sites, target, args.len())?;
        self.invoke(site, target, Input::Args(args), caller).await
    }

    async fn authenticate(
        &self,
        site: &Site,
        is_optional: bool,
        ticket: &Ticket,
    ) -> Result<Option<Arc<str>>, Refusal> {
        let token = identity::token_of(&self.request.headers)?;
        let user = identity::authenticate(self.web, site, token, is_optional).await?;
        identity::admit(user.as_ref(), ticket)
    }

    async fn invoke(
        &self,
        site: &Site,
        target: GuestCommand,
        input: Input,
        caller: Option<Arc<str>>,
    ) -> Result<Response, Refusal> {
        let invoke = Invoke {
            target,
            input,
            caller,
            address: Some(clients::network(self.client)),
            token: exchange::idempotency_token(self.request)?,
            executor: Some(self.executor),
            liveness: Liveness::None,
        };
        let trace = self
            .request
            .headers
            .get(spans::HEADER)
            .map(HeaderValue::as_bytes);
        exchange::respond(
            spans::continuing(trace, procedure::serve(&self.web.runtime, invoke)).await,
            site.manifest(),
        )
    }

    fn add_slash(&self) -> Result<Response, Refusal> {
        // A relative location cannot name another host, whatever the path is.
        let (uri, mut response) = (&self.request.uri, Response::default());
        let name = uri.path().rsplit('/').next().unwrap_or_default();
        let query = uri
            .query()
            .map(|query| format!("?{query}"))
            .unwrap_or_default();
        let location = HeaderValue::try_from(format!("./{name}/{query}"));
        let location = location.map_err(|_| Refusal::invalid("the path is invalid"))?;
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response.headers_mut().insert(header::LOCATION, location);
        Ok(response)
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        let shown = refusal.show(self.web, self.site.map(|site| site.service.name()));
        refusal.into_response(&shown)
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
