//! A real `redis-server` on loopback, to compare with or to import from.

use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};

use crate::resp::Client;
use crate::{PATIENCE, Starter, eventually, tool};

/// A running server without persistence. Dropping it kills the process.
pub struct RedisServer {
    /// Where clients connect.
    pub address: SocketAddr,
    child: Child,
    folder: tempfile::TempDir,
}

impl RedisServer {
    /// Starts a server with these extra flags and waits until it accepts connections. Reports the
    /// test as skipped and returns `None` if `redis-server` is not installed.
    pub fn start(flags: &[&str]) -> Option<RedisServer> {
        // Retry with a new port if another process takes the port before the server binds it.
        loop {
            let (folder, port) = (tempfile::tempdir(), Starter::reserve_ports());
            let folder = folder.expect("a temporary folder");
            let child = tool("redis-server")?
                .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
                .args(["--save", "", "--logfile", "log"])
                .args(flags)
                .current_dir(folder.path())
                .stdin(Stdio::null())
                .spawn();
            let mut server = RedisServer {
                address: ([127, 0, 0, 1], port).into(),
                child: child.expect("redis-server starts"),
                folder,
            };
            if eventually("redis-server to start", || server.has_started()) {
                return Some(server);
            }
        }
    }

    /// Whether the server has started. Returns `None` while it is still starting, and false if it
    /// exited because its port was in use.
    fn has_started(&mut self) -> Option<bool> {
        let status = self.child.try_wait().expect("a child");
        let log = std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        let Some(status) = status else {
            return log.contains("Ready to accept connections").then_some(true);
        };
        assert!(
            log.contains("Address already in use"),
            "redis-server exited with {status}:\n{log}"
        );
        Some(false)
    }

    /// The server's `redis://` URL.
    pub fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// A RESP client that returns raw replies.
    pub fn client(&self) -> Client {
        let stream = TcpStream::connect(self.address).expect("redis-server accepts connections");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.set_nodelay(true).expect("no delay");
        Client::new(stream)
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        // Ignore errors, because the process may already have exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
