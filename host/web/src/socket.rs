//! Serves one WebSocket: its calls and its watches. `message` has the wire format.

pub(crate) mod message;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Version, header};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use vnode_runtime::router::once::Token;
use vnode_runtime::router::procedure::{self, Input, Invoke, Liveness};

use self::message::{Id, Request};
use crate::clients::{self, Ticket};
use crate::listener::time_to_read;
use crate::live::Question;
use crate::refusal::Refusal;
use crate::watch::{Client, Watch};
use crate::{Response, exchange, identity};

/// The limits of one socket. It reads no message while this many calls are unanswered.
const WATCHES_MAX: usize = 256;
const CALLS_MAX: usize = 64;
/// The buffer is small, because most sockets are idle and most messages are short.
const READ_BUFFER_BYTES: usize = 512;
/// How long a closing socket waits for its client to read the last message.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Answers the opening handshake (RFC 6455, 4.2).
pub(crate) fn accept(request: &Parts) -> Result<Response, Refusal> {
    let has = |name, token: &str| {
        let lines = request.headers.get_all(name).into_iter();
        let mut tokens = lines.flat_map(|line| line.to_str().unwrap_or_default().split(','));
        tokens.any(|one| one.trim().eq_ignore_ascii_case(token))
    };
    let is_upgrade = (request.method == Method::GET && request.version == Version::HTTP_11)
        && has(header::UPGRADE, "websocket")
        && has(header::CONNECTION, "upgrade")
        && has(header::SEC_WEBSOCKET_VERSION, "13");
    let key = request
        .headers
        .get(header::SEC_WEBSOCKET_KEY)
        .filter(|_| is_upgrade);
    let accept = key.and_then(|key| derive_accept_key(key.as_bytes()).try_into().ok());
    let accept = accept.ok_or_else(|| {
        let why = "this path needs a WebSocket handshake (version 13, over HTTP/1.1)";
        let refusal = Refusal::new(StatusCode::UPGRADE_REQUIRED, "INVALID", why);
        refusal.with(
            header::SEC_WEBSOCKET_VERSION,
            HeaderValue::from_static("13"),
        )
    })?;
    let mut response = Response::default();
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().extend([
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::SEC_WEBSOCKET_ACCEPT, accept),
    ]);
    Ok(response)
}

/// Serves a socket until its client leaves or the listener stops.
pub(crate) async fn serve<S>(client: Client, stream: S, mut stop: watch::Receiver<bool>)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let bytes_max = Some(client.web.settings.body_bytes_max);
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_message_size(bytes_max)
        .max_frame_size(bytes_max);
    let mut socket = Socket {
        stream: WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await,
        client,
        watches: BTreeMap::new(),
        calls: JoinSet::new(),
        replies: VecDeque::new(),
    };
    let (code, reason) = match socket.run(&mut stop).await {
        Ok(()) => (CloseCode::Restart, "the node is stopping; reconnect"),
        Err(Error::Capacity(_)) => (CloseCode::Size, "the message is too long"),
        Err(Error::Protocol(_) | Error::Utf8(_)) => {
            (CloseCode::Protocol, "the message is malformed")
        }
        Err(_) => (CloseCode::Normal, ""),
    };
    let reason = reason.into();
    let close = socket.stream.close(Some(CloseFrame { code, reason }));
    drop(Box::pin(timeout(CLOSE_WITHIN, close)).await);
}

struct Socket<S> {
    stream: WebSocketStream<S>,
    client: Client,
    watches: BTreeMap<Id, Box<Watch<Reply>>>,
    calls: JoinSet<Reply>,
    /// The unsent replies. A watch delays one by holding a reference to it.
    replies: VecDeque<Rc<Reply>>,
}

/// The reply to a call, which counts against its client until it is sent.
struct Reply {
    text: String,
    may_have_written: bool,
    _ticket: Ticket,
}

impl<S> Drop for Socket<S> {
    fn drop(&mut self) {
        // A procedure finishes even if its client leaves.
        self.calls.detach_all();
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    async fn run(&mut self, stop: &mut watch::Receiver<bool>) -> Result<(), Error> {
        loop {
            let expires_ms = self.watches.values().map(|watch| watch.expires_ms()).min();
            let expires_ms = expires_ms.filter(|ms| *ms < u64::MAX);
            let left = |ms: u64| {
                Duration::from_millis(ms.saturating_sub(self.client.web.runtime.clock.now_ms()))
            };
            let has_room = self.calls.len() + self.replies.len() < CALLS_MAX;
            let text = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break,
                Some(Ok(reply)) = self.calls.join_next() => {
                    self.queue(reply);
                    None
                }
                message = self.stream.next(), if has_room => match message.ok_or(Error::ConnectionClosed)?? {
                    message @ (Message::Text(_) | Message::Binary(_)) => Some(message.into_data()),
                    _ => continue,
                },
                () = self.client.wake.notified() => None,
                () = sleep(expires_ms.map(left).unwrap_or_default()), if expires_ms.is_some() => None,
            };
            // Boxing keeps the task of an idle socket small.
            if let Some(text) = text {
                Box::pin(self.receive(&text)).await?;
            }
            Box::pin(self.send_news()).await?;
        }
        Box::pin(self.finish_calls()).await
    }

    fn queue(&mut self, reply: Reply) {
        let reply = Rc::new(reply);
        if reply.may_have_written {
            self.watches
                .values_mut()
                .for_each(|watch| watch.hold(&reply));
        }
        self.replies.push_back(reply);
    }

    /// Finishes the calls in progress. The client renews its watches when it reconnects.
    async fn finish_calls(&mut self) -> Result<(), Error> {
        self.watches.clear();
        while let Some(reply) = self.calls.join_next().await {
            self.replies.extend(reply.ok().map(Rc::new));
        }
        self.send_news().await
    }

    async fn receive(&mut self, text: &[u8]) -> Result<(), Error> {
        let (id, request) = message::parse(text);
        let is_watch = matches!(request, Ok(Request::Watch(_)));
        match self.serve(&id, request, text.len()).await {
            Ok(None) => Ok(()),
            Ok(Some(answer)) => send(&mut self.stream, answer).await,
            Err(refusal) => {
                let error = refusal.show(&self.client.web, None);
                send(&mut self.stream, message::error(&id, &error, is_watch)).await
            }
        }
    }

    /// Begins to handle a request. Returns its answer, if that is available at once.
    async fn serve(
        &mut self,
        id: &Id,
        request: Result<Request, Refusal>,
        bytes: usize,
    ) -> Result<Option<String>, Refusal> {
        let ticket = self.client.web.clients.begin(self.client.address);
        let ticket = || ticket.ok_or_else(Refusal::too_many);
        match request? {
            Request::Ping => return Ok(Some(message::answer(id, &Ok("null".into())))),
            Request::Cancel => drop(self.watches.remove(id)),
            Request::Auth(token) => {
                self.client.token = token;
                self.reauthorize(ticket().is_ok()).await;
            }
            Request::Watch(question) => {
                self.watches.remove(id);
                if self.watches.len() >= WATCHES_MAX {
                    return Err(Refusal::too_big(format!(
                        "a socket may have at most {WATCHES_MAX} watches"
                    )));
                }
                let watch = Watch::open(&self.client, question, &ticket()?).await?;
                self.watches.insert(id.clone(), Box::new(watch));
            }
            Request::Call(question, key) => {
                let mut ticket = ticket()?;
                if !ticket.hold(bytes) {
                    return Err(Refusal::too_many());
                }
                self.start_call(id.clone(), (question, key), ticket).await?;
            }
        }
        Ok(None)
    }

    async fn start_call(
        &mut self,
        id: Id,
        (question, key): (Question, Option<Token>),
        mut ticket: Ticket,
    ) -> Result<(), Refusal> {
        let (web, sites) = (Arc::clone(&self.client.web), self.client.web.sites());
        let permitted = self.client.permit(&sites, &question).await?;
        let may_have_written = !sites.is_read(permitted.target);
        let invoke = Invoke {
            target: permitted.target,
            caller: identity::admit(permitted.user.as_ref(), &ticket)?,
            input: Input::Args(question.args),
            address: Some(clients::network(self.client.address)),
            token: key.filter(|_| may_have_written),
            executor: Some(self.client.executor),
            liveness: Liveness::Watched,
        };
        let guest = Arc::clone(&permitted.site.guest);
        self.calls.spawn_local(async move {
            let value = exchange::value(
                procedure::serve(&web.runtime, invoke).await,
                guest.manifest(),
            );
            let value = value.and_then(|value| match ticket.hold(value.len()) {
                true => Ok(value),
                false => Err(Refusal::response_dropped()),
            });
            let result = value.map_err(|refusal| refusal.show(&web, Some(&question.service)));
            Reply {
                text: message::answer(&id, &result),
                may_have_written,
                _ticket: ticket,
            }
        });
        Ok(())
    }

    /// Makes each watch continue as the new user. If the client is over its rate, they end instead.
    async fn reauthorize(&mut self, is_admitted: bool) {
        for watch in self.watches.values_mut() {
            let continued = match is_admitted {
                true => watch.reauthorize(&self.client).await,
                false => Err(Refusal::too_many()),
            };
            if let Err(refusal) = continued {
                watch.end(refusal);
            }
        }
    }

    /// Sends each watch's newest answer, and then the replies that no watch holds back.
    async fn send_news(&mut self) -> Result<(), Error> {
        let mut ended = Vec::new();
        for (id, watch) in &mut self.watches {
            let text = match watch.poll(&self.client).await {
                Ok(None) => continue,
                Ok(Some(answer)) => message::answer(id, &answer.result),
                Err(refusal) => {
                    ended.push(id.clone());
                    message::error(
                        id,
                        &refusal.show(&self.client.web, Some(watch.service())),
                        true,
                    )
                }
            };
            send(&mut self.stream, text).await?;
        }
        self.watches.retain(|id, _| !ended.contains(id));
        for reply in std::mem::take(&mut self.replies) {
            match Rc::try_unwrap(reply) {
                Ok(reply) => send(&mut self.stream, reply.text).await?,
                Err(held) => self.replies.push_back(held),
            }
        }
        Ok(())
    }
}

/// Sends one message. Nothing queues behind it, so a slow client skips to the newest values.
async fn send<S>(stream: &mut WebSocketStream<S>, text: String) -> Result<(), Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let sent = timeout(time_to_read(text.len()), stream.send(Message::text(text))).await;
    sent.map_err(|elapsed| Error::Io(elapsed.into()))?
}
