//! A client of the web listener's WebSocket.

use std::net::TcpStream;

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::{IntoClientRequest, client_with_config};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use crate::patience;
use crate::site::Site;

/// One socket. Names are like `poll/VOTE`.
pub struct Socket(WebSocket<TcpStream>);

impl Socket {
    /// Opens a socket as a program does, without an origin.
    pub fn open(site: &Site) -> Socket {
        Socket::from_origin(site, None)
    }

    /// Opens a socket as a page of this origin does.
    pub fn from_origin(site: &Site, origin: Option<&str>) -> Socket {
        Socket::connect(site, origin, "")
    }

    /// Opens a socket as a generated client does.
    pub fn with_patches(site: &Site) -> Socket {
        Socket::connect(site, None, "?v=2")
    }

    fn connect(site: &Site, origin: Option<&str>, query: &str) -> Socket {
        let url = format!("ws://{}/_vnode/socket{query}", site.address());
        let mut request = url.into_client_request().expect("a URL");
        if let Some(origin) = origin {
            let origin = origin.parse().expect("a header");
            request.headers_mut().insert("origin", origin);
        }
        let stream = TcpStream::connect(site.address()).expect("a connection");
        stream
            .set_read_timeout(Some(patience()))
            .expect("a timeout");
        stream.set_nodelay(true).expect("an option");
        let config = WebSocketConfig::default().read_buffer_size(4096);
        Socket(
            client_with_config(request, stream, Some(config))
                .expect("a handshake")
                .0,
        )
    }

    /// Sends a message.
    pub fn send(&mut self, message: &Value) {
        let sent = self.0.send(Message::text(message.to_string()));
        sent.expect("the socket is open");
    }

    /// The next message, or `None` if the socket has been closed.
    pub fn try_receive(&mut self) -> Option<Value> {
        let mut json = String::new();
        loop {
            match self.0.read().ok()? {
                Message::Text(text) => {
                    json += text.strip_prefix(['+', '.']).unwrap_or(text.as_str());
                    if !text.starts_with('+') {
                        return Some(serde_json::from_str(&json).expect("JSON"));
                    }
                }
                Message::Close(_) => return None,
                _ => {}
            }
        }
    }

    /// The next message.
    #[track_caller]
    pub fn receive(&mut self) -> Value {
        self.try_receive().expect("a message")
    }

    /// Starts a watch, and returns the next message.
    pub fn watch(&mut self, id: u64, name: &str, args: &Value) -> Value {
        let (service, name) = name.split_once('/').expect("a service and a name");
        self.send(&json!({"id": id, "service": service, "watch": name, "args": args}));
        self.receive()
    }

    /// Makes a call. Returns the messages that arrive until its answer, which is the last one.
    pub fn call(&mut self, name: &str, args: &Value) -> Vec<Value> {
        let (service, name) = name.split_once('/').expect("a service and a name");
        self.send(&json!({"id": "call", "service": service, "call": name, "args": args}));
        let mut messages = vec![self.receive()];
        while messages[messages.len() - 1]["id"] != "call" {
            messages.push(self.receive());
        }
        messages
    }

    /// Reads messages until one has this value.
    #[track_caller]
    pub fn await_value(&mut self, value: &Value) {
        while self.receive()["value"] != *value {}
    }
}
