//! Keys with monotonically increasing values, so that a read shows whether an acknowledged write
//! was lost.

use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use tests::PATIENCE;
use tests::resp::{Client, Reply};

/// The lowest and highest value that a read of one key may return.
#[derive(Clone, Copy, Default)]
struct Register {
    /// The newest value that was acknowledged; 0 for none.
    acked: u64,
    /// The newest value that was sent.
    tried: u64,
}

/// A set of numbered keys, with a shared counter that generates their increasing values.
#[derive(Clone)]
pub(super) struct Registers {
    registers: Vec<Register>,
    last: u64,
}

impl Registers {
    /// Creates `count` keys without values.
    pub(super) fn new(count: usize) -> Registers {
        Registers {
            registers: vec![Register::default(); count],
            last: 0,
        }
    }

    /// Writes a new value to each of `keys`.
    pub(super) fn write(&mut self, at: SocketAddr, keys: Range<usize>) {
        let mut client = connect(at);
        for number in keys {
            let reply = self.set(&mut client, number);
            assert_eq!(reply, Reply::ok());
            self.acknowledge(number);
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        (0..self.registers.len()).map(Key)
    }

    /// Whether `value` lies between the key's last acknowledged and last attempted value.
    pub(super) fn fit(&self, key: Key, value: &Reply) -> bool {
        let Register { acked, tried } = self.registers[key.0];
        let held: u64 = match value {
            Reply::Nil => 0,
            value => value.text().parse().expect("the text is a number"),
        };
        (acked..=tried).contains(&held)
    }

    /// Starts a thread that writes the first `count` keys in a loop until it is stopped. The loop
    /// begins at the first key that has no acknowledged write.
    pub(super) fn write_through(&self, at: SocketAddr, count: usize) -> Writer {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_requested = Arc::clone(&stop);
        let mut registers = self.clone();
        let begin = registers.registers.iter().position(|one| one.acked == 0);
        let thread = std::thread::spawn(move || {
            let mut client = connect(at);
            for number in (0..count).cycle().skip(begin.unwrap_or(0)) {
                if stop_requested.load(Ordering::SeqCst) {
                    break;
                }
                let reply = registers.set(&mut client, number);
                // Do not count a write that is acknowledged after the stop request, because it may
                // be stored only on a fallback.
                if stop_requested.load(Ordering::SeqCst) {
                    break;
                }
                assert_eq!(reply, Reply::ok(), "a write failed while all nodes were up");
                registers.acknowledge(number);
            }
            registers
        });
        Writer { stop, thread }
    }

    fn set(&mut self, client: &mut Client, number: usize) -> Reply {
        self.last += 1;
        self.registers[number].tried = self.last;
        client.run(&format!("SET {} {}", Key(number), self.last))
    }

    fn acknowledge(&mut self, number: usize) {
        self.registers[number].acked = self.registers[number].tried;
    }
}

fn connect(at: SocketAddr) -> Client {
    let stream = TcpStream::connect(at).expect("the node accepts connections");
    let patience = stream.set_read_timeout(Some(PATIENCE));
    patience.expect("a timeout can be set");
    Client::new(stream)
}

/// A background thread that writes continuously.
pub(super) struct Writer {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Registers>,
}

impl Writer {
    /// Signals the writer to stop, then runs `event`. Returns the writer's record of its writes, in
    /// which a write acknowledged after the signal counts as unacknowledged.
    pub(super) fn stop_before(self, event: impl FnOnce()) -> Registers {
        self.stop.store(true, Ordering::SeqCst);
        event();
        self.thread
            .join()
            .expect("the writer thread does not panic")
    }
}

/// The name of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key(usize);

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "r{}", self.0)
    }
}
