//! A RESP proxy that pauses a client when it sends a given command.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use crate::eventually;

/// A proxy that forwards connections to a server. It blocks each occurrence of one chosen command
/// until the test allows it.
pub struct Gate {
    /// The address that clients connect to.
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// How many times the command has arrived, over all connections.
    arrived: usize,
    /// How many times the proxy may forward the command.
    allowed: usize,
    is_dropped: bool,
}

impl Gate {
    /// Starts a proxy to `server` that blocks `command`. The name must have the same case as the
    /// client sends.
    pub fn before(command: &str, server: SocketAddr) -> Gate {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let gate = Gate {
            address: listener.local_addr().expect("an address"),
            shared: Arc::default(),
        };
        let (shared, line) = (Arc::clone(&gate.shared), format!("{command}\r\n"));
        std::thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !shared.state().is_dropped) {
                let (shared, line) = (Arc::clone(&shared), line.clone());
                std::thread::spawn(move || shared.forward(&client, server, line.as_bytes()));
            }
        });
        gate
    }

    /// Lets the proxy forward the blocked command `times` more times.
    pub fn allow(&self, times: usize) {
        let mut state = self.shared.state();
        state.allowed = state.allowed.saturating_add(times);
        self.shared.changed.notify_all();
    }

    /// Stops blocking the command.
    pub fn open(&self) {
        self.allow(usize::MAX);
    }

    /// Waits until the proxy is blocking a client's command.
    pub fn await_held(&self) {
        eventually("a command to reach the gate", || {
            let state = self.shared.state();
            (state.arrived > state.allowed).then_some(())
        });
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.shared.state().is_dropped = true;
        self.open();
        // Wakes the listener's thread, which then exits.
        drop(TcpStream::connect(self.address));
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    /// Proxies one client connection to the server. When either side closes, closes the other too.
    fn forward(&self, client: &TcpStream, server: SocketAddr, held: &[u8]) -> io::Result<()> {
        let server = TcpStream::connect(server)?;
        server.set_nodelay(true)?;
        client.set_nodelay(true)?;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                drop(io::copy(&mut &server, &mut &*client));
                drop(client.shutdown(Shutdown::Both));
            });
            let (mut requests, mut line) = (BufReader::new(client), Vec::new());
            while requests.read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
                if line == held {
                    self.await_turn();
                }
                if (&server).write_all(&line).is_err() {
                    break;
                }
                line.clear();
            }
            server.shutdown(Shutdown::Both)
        })
    }

    fn await_turn(&self) {
        let mut state = self.state();
        state.arrived += 1;
        let turn = state.arrived;
        drop(self.changed.wait_while(state, |state| state.allowed < turn));
    }
}
