//! Accepts connections, and serves each on an executor.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;
use vnode_cluster::net::next_connection;
use vnode_runtime::scheduler::inbox::Message;
use vnode_runtime::scheduler::load::first_with_time;

use crate::handler::{self, Sequel};
use crate::watch::Client;
use crate::{Web, clients, events, socket};

/// The limit on a request's target and headers.
const HEAD_BYTES_MAX: u32 = 32 << 10;
/// The concurrent requests of an HTTP/2 connection, and the body bytes that it may send ahead.
const STREAMS_MAX: u32 = 100;
const WINDOW_BYTES: u32 = 256 << 10;
/// A connection that has no request for this long is closed.
const IDLE_FOR: Duration = Duration::from_secs(60);
/// The rate at which a client must read a long response, in bytes per second.
const READ_RATE_MIN: u64 = 16 << 10;
/// The number of consecutive connections that go to one executor, where they share its passes. It
/// is small because a route's own work usually outweighs what sharing saves.
const GROUP_SIZE: usize = 4;
/// The kernel probes a connection that is silent for this long, which finds vanished clients.
const PROBE_AFTER: Duration = Duration::from_secs(60);

/// Becomes true when the listener stops. Each connection holds one until it has closed.
type Stop = watch::Receiver<bool>;
type Events = Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, Infallible>>>>;
type Body = Either<Full<Bytes>, StreamBody<Events>>;

/// How long a client may take to read this many bytes.
pub(crate) fn time_to_read(bytes: usize) -> Duration {
    IDLE_FOR + Duration::from_secs(bytes as u64 / READ_RATE_MIN)
}

/// Serves connections until `stop` completes, and then waits for their requests in progress.
pub async fn serve(web: Arc<Web>, listener: TcpListener, stop: impl Future<Output = ()>) {
    let (open, mut stop) = (watch::Sender::new(false), pin!(stop));
    loop {
        let (socket, peer) = tokio::select! {
            () = &mut stop => break,
            accepted = next_connection("web", || listener.accept()) => accepted,
        };
        if let Err(error) = hand_over(&web, socket, peer.ip().to_canonical(), open.subscribe()) {
            tracing::warn!(%error, "cannot pass a web connection to an executor");
        }
    }
    drop(listener);
    open.send_replace(true);
    open.closed().await;
}

/// Moves a connection to an executor, or closes it if it exceeds a limit.
fn hand_over(web: &Arc<Web>, socket: TcpStream, peer: IpAddr, stop: Stop) -> io::Result<()> {
    let is_proxy = clients::is_proxy(&web.settings.proxies, peer);
    let Some(counted) = web.clients.connect((!is_proxy).then_some(peer)) else {
        return Ok(());
    };
    let inboxes = web.runtime.scheduler.inboxes();
    let preferred = first_with_time(inboxes)
        .and_then(|one| inboxes.iter().position(|inbox| Arc::ptr_eq(inbox, one)));
    let executor = (preferred.unwrap_or(0) + (web.connections() - 1) / GROUP_SIZE) % inboxes.len();
    let (web, socket) = (Arc::clone(web), socket.into_std()?);
    let task = Connection {
        web,
        peer,
        executor,
        stop,
    }
    .serve(socket, counted);
    if let Some(inbox) = inboxes.get(executor) {
        inbox.send(Message::Inspect(Box::new(move |_| {
            drop(spawn_local(task()))
        })));
    }
    Ok(())
}

#[derive(Clone)]
struct Connection {
    web: Arc<Web>,
    peer: IpAddr,
    executor: usize,
    stop: Stop,
}

impl Connection {
    /// Returns a function that creates the connection's task, which cannot move between threads.
    fn serve(
        self,
        socket: std::net::TcpStream,
        counted: clients::Connection,
    ) -> impl FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send {
        move || {
            Box::pin(async move {
                let stop = self.stop.clone();
                // Boxing frees the state of HTTP once the connection has become a socket.
                let upgraded = match Box::pin(self.negotiate(socket)).await {
                    Ok(Some((client, upgrade))) => upgrade
                        .await
                        .map(|stream| Some((client, stream)))
                        .map_err(io::Error::other),
                    other => other.map(|_| None),
                };
                match upgraded {
                    Ok(Some((client, stream))) => {
                        Box::pin(socket::serve(*client, TokioIo::new(stream), stop)).await
                    }
                    Ok(None) => {}
                    Err(error) => tracing::debug!(%error, "a web connection failed"),
                }
                drop(counted);
            })
        }
    }

    async fn negotiate(self, socket: std::net::TcpStream) -> io::Result<Option<Upgrade>> {
        let socket = TcpStream::from_std(socket)?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_AFTER))?;
        let Some(tls) = &self.web.settings.tls else {
            return self.speak(socket, false).await;
        };
        let mut config = rustls::ServerConfig::clone(&tls.config());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let handshake = Box::pin(TlsAcceptor::from(Arc::new(config)).accept(socket));
        let stream = Box::new(timeout(self.web.settings.read_timeout, handshake).await??);
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        self.speak(stream, is_http2).await
    }

    /// Serves requests until the connection closes, or one of them upgrades it.
    async fn speak<S>(self, stream: S, is_http2: bool) -> io::Result<Option<Upgrade>>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (read_timeout, stop) = (self.web.settings.read_timeout, self.stop.clone());
        let activity = Rc::new(Activity::new(read_timeout));
        let seen = Rc::clone(&activity);
        // A task of its own lets a procedure finish even if its client leaves.
        let service =
            service_fn(move |request| spawn_local(self.clone().respond(request, seen.begin())));
        let stream = TokioIo::new(stream);
        if is_http2 {
            let mut builder = http2::Builder::new(LocalExecutor);
            builder
                .timer(TokioTimer::new())
                .max_header_list_size(HEAD_BYTES_MAX)
                .max_concurrent_streams(STREAMS_MAX)
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES);
            let connection = builder.serve_connection(stream, service);
            return activity
                .watch(connection, |open| open.graceful_shutdown(), stop)
                .await;
        }
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(read_timeout)
            .max_header_size(HEAD_BYTES_MAX as usize)
            .max_buf_size(HEAD_BYTES_MAX as usize);
        let connection = builder.serve_connection(stream, service).with_upgrades();
        activity
            .watch(connection, |open| open.graceful_shutdown(), stop)
            .await
    }

    async fn respond(
        self,
        mut request: http::Request<Incoming>,
        busy: Busy,
    ) -> http::Response<Body> {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();
        let (response, sequel) =
            handler::handle(&self.web, (self.peer, self.executor), request).await;
        busy.0.expect_to_send(response.body().len());
        match sequel {
            Sequel::Body => {}
            Sequel::Socket(client) => busy.0.upgrade.set(upgrade.map(|upgrade| (client, upgrade))),
            Sequel::Events(watched) => {
                let events = events::stream(watched.0, watched.1, self.stop).map(move |event| {
                    busy.0.expect_to_send(event.len());
                    Ok(Frame::data(event))
                });
                return response
                    .map(|_| Either::Right(StreamBody::new(Box::pin(events) as Events)));
            }
        }
        response.map(|body| Either::Left(Full::new(body)))
    }
}

/// A connection that is becoming a socket.
type Upgrade = (Box<Client>, OnUpgrade);

/// Decides when a connection that is idle, or reads too slowly, is closed.
struct Activity {
    requests: Cell<usize>,
    closes_at: Cell<Instant>,
    upgrade: Cell<Option<Upgrade>>,
}

/// A request in progress, which keeps its connection open.
struct Busy(Rc<Activity>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.requests.update(|requests| requests - 1);
    }
}

impl Activity {
    fn new(first_request_within: Duration) -> Activity {
        Activity {
            requests: Cell::new(0),
            closes_at: Cell::new(Instant::now() + first_request_within),
            upgrade: Cell::new(None),
        }
    }

    fn begin(self: &Rc<Self>) -> Busy {
        self.requests.update(|requests| requests + 1);
        Busy(Rc::clone(self))
    }

    fn expect_to_send(&self, bytes: usize) {
        self.closes_at
            .update(|at| at.max(Instant::now() + time_to_read(bytes)));
    }

    async fn watch<C>(
        &self,
        connection: C,
        shut_down: fn(Pin<&mut C>),
        mut stop: Stop,
    ) -> io::Result<Option<Upgrade>>
    where
        C: Future<Output = hyper::Result<()>>,
    {
        let mut connection = Box::pin(connection);
        let mut expires = pin!(async {
            while self.requests.get() > 0 || Instant::now() < self.closes_at.get() {
                sleep_until(
                    self.closes_at
                        .get()
                        .max(Instant::now() + Duration::from_secs(1)),
                )
                .await;
            }
        });
        let mut is_stopping = false;
        loop {
            tokio::select! {
                biased;
                ended = &mut connection => return ended.map(|()| self.upgrade.take()).map_err(io::Error::other),
                () = &mut expires => return Ok(None),
                _ = stop.changed(), if !is_stopping => {
                    is_stopping = true;
                    shut_down(connection.as_mut());
                }
            }
        }
    }
}

/// Runs the streams of an HTTP/2 connection on its executor.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, stream: F) {
        spawn_local(stream);
    }
}
