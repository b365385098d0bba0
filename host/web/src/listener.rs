//! Accepts connections, and serves each on an executor.

use std::cell::Cell;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulConnection, GracefulShutdown, Watcher};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;
use vnode_runtime::scheduler::inbox::Message;
use vnode_runtime::scheduler::load::first_with_time;

use crate::{Web, clients, handler};

/// The delay after `accept` fails, usually because file descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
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

/// Serves connections until `stop` completes, and then waits for their requests in progress.
pub async fn serve(web: Arc<Web>, listener: TcpListener, stop: impl Future<Output = ()>) {
    let (open, mut stop) = (GracefulShutdown::new(), pin!(stop));
    loop {
        let accepted = tokio::select! {
            () = &mut stop => break,
            accepted = listener.accept() => accepted,
        };
        let handed = accepted.and_then(|(socket, peer)| {
            hand_over(&web, socket, peer.ip().to_canonical(), open.watcher())
        });
        if let Err(error) = handed {
            tracing::warn!(%error, "cannot accept a web connection");
            sleep(ACCEPT_RETRY).await;
        }
    }
    drop(listener);
    open.shutdown().await;
}

/// Moves a connection to an executor, or closes it if it exceeds a limit.
fn hand_over(web: &Arc<Web>, socket: TcpStream, peer: IpAddr, shutdown: Watcher) -> io::Result<()> {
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
    }
    .serve(socket, shutdown, counted);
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
}

impl Connection {
    /// Returns a function that creates the connection's task, which cannot move between threads.
    fn serve(
        self,
        socket: std::net::TcpStream,
        shutdown: Watcher,
        counted: clients::Connection,
    ) -> impl FnOnce() -> std::pin::Pin<Box<dyn Future<Output = ()>>> + Send {
        move || {
            Box::pin(async move {
                if let Err(error) = self.negotiate(socket, shutdown).await {
                    tracing::debug!(%error, "a web connection failed");
                }
                drop(counted);
            })
        }
    }

    async fn negotiate(self, socket: std::net::TcpStream, shutdown: Watcher) -> io::Result<()> {
        let socket = TcpStream::from_std(socket)?;
        socket.set_nodelay(true)?;
        let Some(tls) = &self.web.settings.tls else {
            return self.speak(socket, false, shutdown).await;
        };
        let mut config = rustls::ServerConfig::clone(&tls.config());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let handshake = Box::pin(TlsAcceptor::from(Arc::new(config)).accept(socket));
        let stream = Box::new(timeout(self.web.settings.read_timeout, handshake).await??);
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        self.speak(stream, is_http2, shutdown).await
    }

    async fn speak<S>(self, stream: S, is_http2: bool, shutdown: Watcher) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + 'static,
    {
        let read_timeout = self.web.settings.read_timeout;
        let activity = Rc::new(Activity::new(read_timeout));
        let seen = Rc::clone(&activity);
        let service = service_fn(move |request| {
            let (this, activity) = (self.clone(), Rc::clone(&seen));
            activity.begin();
            // A task of its own lets a procedure finish even if its client leaves.
            spawn_local(async move {
                let response =
                    handler::handle(&this.web, (this.peer, this.executor), request).await;
                activity.end(response.body().len() as u64);
                response.map(Full::new)
            })
        });
        let stream = TokioIo::new(stream);
        if is_http2 {
            let mut builder = http2::Builder::new(LocalExecutor);
            builder
                .timer(TokioTimer::new())
                .max_header_list_size(HEAD_BYTES_MAX)
                .max_concurrent_streams(STREAMS_MAX)
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES);
            return activity
                .watch(builder.serve_connection(stream, service), shutdown)
                .await;
        }
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(read_timeout)
            .max_header_size(HEAD_BYTES_MAX as usize)
            .max_buf_size(HEAD_BYTES_MAX as usize);
        activity
            .watch(builder.serve_connection(stream, service), shutdown)
            .await
    }
}

/// Decides when a connection that is idle, or reads too slowly, is closed.
struct Activity {
    requests: Cell<usize>,
    /// When the responses so far must have been read.
    read_by: Cell<Instant>,
    closes_at: Cell<Instant>,
}

impl Activity {
    fn new(first_request_within: Duration) -> Activity {
        Activity {
            requests: Cell::new(0),
            read_by: Cell::new(Instant::now()),
            closes_at: Cell::new(Instant::now() + first_request_within),
        }
    }

    fn begin(&self) {
        self.requests.update(|requests| requests + 1);
    }

    fn end(&self, response_bytes: u64) {
        let time_to_read = Duration::from_secs(response_bytes / READ_RATE_MIN);
        self.requests.update(|requests| requests - 1);
        self.read_by
            .update(|by| by.max(Instant::now() + time_to_read));
        self.closes_at.set(self.read_by.get() + IDLE_FOR);
    }

    async fn watch<C>(&self, connection: C, shutdown: Watcher) -> io::Result<()>
    where
        C: GracefulConnection<Error = hyper::Error>,
    {
        let expires = async {
            while self.requests.get() > 0 || Instant::now() < self.closes_at.get() {
                sleep_until(
                    self.closes_at
                        .get()
                        .max(Instant::now() + Duration::from_secs(1)),
                )
                .await;
            }
        };
        tokio::select! {
            biased;
            ended = Box::pin(shutdown.watch(connection)) => ended.map_err(io::Error::other),
            () = expires => Ok(()),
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
