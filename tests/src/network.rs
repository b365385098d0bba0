//! A network that tests can partition. Each node has its own network namespace, connected to one
//! bridge.
//!
//! A namespace exists as long as a process runs in it. Here that process is a `cat`, which exits
//! with the test even if the test is killed. The namespace's veth pairs are removed with it, so
//! nothing is left behind. Only the veth in the test process's namespace has a global name. The
//! kernel keeps such names unique, so tests cannot collide.
//!
//! A link is cut by setting a wrong MAC address for the peer. Packets are then dropped silently,
//! even on open connections, and no firewall is needed.

use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use crate::tool;

/// The number of 16-address subnets in 198.18.0.0/15, which is reserved for network tests.
const SLOTS: u32 = 8192;
const FIRST: u32 = 0xc612_0000;
/// The maximum number of nodes in one subnet. The test process uses the first address after the
/// nodes' addresses.
const PLACES: u32 = 13;
/// A MAC address that no interface has.
const NOWHERE: &str = "02:00:00:00:00:00";

/// A bridge with one connected namespace per node.
pub struct Network {
    slot: u32,
    places: Vec<Namespace>,
    // Dropping the bridge's namespace removes the veth pairs.
    switch: Namespace,
}

impl Network {
    /// Creates a network for `places` nodes. If namespaces are not permitted or the tools are
    /// missing, reports the test as skipped and returns `None`.
    pub fn new(places: usize) -> Option<Network> {
        for name in ["ip", "unshare", "nsenter"] {
            tool(name)?;
        }
        let switch = Namespace::new()?;
        let laid = try_ip(&switch.entry(), "link add name bridge type bridge")
            .and_then(|()| claim(&switch));
        let slot = match laid {
            Ok(slot) => slot,
            Err(why) => return skipped(&why),
        };
        ip(&switch, "link set bridge up");
        let mut network = Network {
            slot,
            places: Vec::new(),
            switch,
        };
        for _ in 0..places {
            network.plug_in();
        }
        Some(network)
    }

    fn plug_in(&mut self) {
        let number = self.places.len() + 1;
        let place = Namespace::new().expect("namespaces are permitted");
        let switch = &self.switch;
        let pid = place.pid();
        ip(
            switch,
            &format!("link add to{number} type veth peer name eth0 netns {pid}"),
        );
        ip(switch, &format!("link set to{number} master bridge up"));
        self.places.push(place);
        let address = self.address(number);
        let place = self.place(number);
        ip(place, &format!("address add {address}/28 dev eth0"));
        ip(place, "link set eth0 up");
        ip(place, "link set lo up");
    }

    fn place(&self, number: usize) -> &Namespace {
        self.places.get(number - 1).expect("the node's namespace")
    }

    /// The IP address of node `number`. Nodes are numbered from 1.
    pub fn address(&self, number: usize) -> Ipv4Addr {
        let number = u32::try_from(number).expect("a small number");
        assert!(
            (1..=PLACES).contains(&number),
            "no address for node {number}"
        );
        address(self.slot, number)
    }

    /// The command prefix that runs a program in a node's namespace.
    pub fn entry(&self, number: usize) -> [String; 2] {
        self.place(number).entry()
    }

    /// Drops all further packets from one node to another. The reverse direction still works.
    pub fn cut_way(&self, from: usize, to: usize) {
        let to = self.address(to);
        let change = format!("neighbour replace {to} lladdr {NOWHERE} dev eth0 nud permanent");
        ip(self.place(from), &change);
    }

    /// Cuts all links between two groups of nodes, in both directions.
    pub fn cut(&self, some: &[usize], others: &[usize]) {
        for one in some {
            for other in others {
                self.cut_way(*one, *other);
                self.cut_way(*other, *one);
            }
        }
    }

    /// Restores both directions between two nodes.
    pub fn mend(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            let to = self.address(to);
            let change = format!("neighbour flush to {to} dev eth0 nud permanent");
            ip(self.place(from), &change);
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        for place in &self.places {
            ip(place, "neighbour flush dev eth0 nud permanent");
        }
    }
}

fn address(slot: u32, number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST + slot * 16 + number)
}

/// Connects the bridge to the test process's network namespace through a new veth pair. Tries
/// numbered interface names until one is free, and returns that number, which also selects the
/// subnet.
fn claim(switch: &Namespace) -> Result<u32, String> {
    let pid = switch.pid();
    let begin = std::process::id();
    let mut slots = (0..SLOTS).map(|step| (begin + step) % SLOTS);
    let slot = loop {
        let slot = slots.next().ok_or("all networks are in use")?;
        let add = format!("link add vnt{slot} type veth peer name tests netns {pid}");
        match try_ip(HERE, &add) {
            Ok(()) => break slot,
            Err(why) if why.contains("File exists") => {}
            Err(why) => return Err(why),
        }
    };
    ip(switch, "link set tests master bridge up");
    let here = address(slot, PLACES + 1);
    try_ip(HERE, &format!("address add {here}/28 dev vnt{slot}"))?;
    try_ip(HERE, &format!("link set vnt{slot} up"))?;
    Ok(slot)
}

fn skipped<T>(why: &str) -> Option<T> {
    crate::skip(&format!("cannot create a network to cut: {why}"));
    None
}

/// A network namespace, and the process that keeps it alive.
struct Namespace {
    keeper: Child,
}

impl Namespace {
    /// Creates a namespace. If that is not permitted, reports the test as skipped and returns
    /// `None`.
    fn new() -> Option<Namespace> {
        let mut keeper = Command::new("unshare")
            .args(["--net", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("unshare runs");
        let (stdin, stdout) = (keeper.stdin.as_mut(), keeper.stdout.as_mut());
        // Once `cat` echoes a byte, it is running in the new namespace.
        let mut echo = [0];
        drop(stdin.expect("a pipe").write_all(b"\n"));
        if stdout.expect("a pipe").read_exact(&mut echo).is_ok() {
            return Some(Namespace { keeper });
        }
        let output = keeper.wait_with_output().expect("unshare has exited");
        skipped(String::from_utf8_lossy(&output.stderr).trim())
    }

    fn pid(&self) -> u32 {
        self.keeper.id()
    }

    fn entry(&self) -> [String; 2] {
        let net = format!("--net=/proc/{}/ns/net", self.pid());
        ["nsenter".to_owned(), net]
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The process may already have exited, so errors are ignored.
        drop(self.keeper.kill());
        drop(self.keeper.wait());
    }
}

/// Runs `ip` in a namespace, and panics if it fails.
fn ip(inside: &Namespace, words: &str) {
    let done = try_ip(&inside.entry(), words);
    done.unwrap_or_else(|why| panic!("ip {words}: {why}"));
}

/// An empty command prefix, so that the program runs in the test process's own network namespace.
const HERE: &[String] = &[];

/// Runs `ip` with the space-separated arguments in `words`. The command prefix `entry` selects the
/// namespace.
fn try_ip(entry: &[String], words: &str) -> Result<(), String> {
    let all: Vec<&str> = entry.iter().map(String::as_str).collect();
    let all = [&all[..], &["ip"], &words.split(' ').collect::<Vec<_>>()].concat();
    let (program, args) = all.split_first().expect("a non-empty command");
    let output = Command::new(program).args(args).output();
    let output = output.expect("the program runs");
    match output.status.success() {
        true => Ok(()),
        false => Err(crate::text(&output).trim().to_owned()),
    }
}
