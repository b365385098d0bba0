//! Writes imported keys to the service over RESP. After a failure, it retries on any other node
//! that is reachable.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::bail;
use redis::{Cmd, Value, cmd};
use rustls::ClientConfig;
use vnode_api::cluster::Member;
use vnode_api::routes;
use vnode_protocol::fault::Fault;

use super::link::Link;
use super::plan::Limits;
use super::rerun::{RUN_AGAIN, check_interrupt};
use super::wire::{self, Info};
use crate::cli::args::Import;
use crate::cli::client::Client;
use crate::cli::interrupt::Interrupt;
use crate::cli::report::Failure;
use crate::cli::resp_tls;

/// Maximum number of commands in flight at once.
const WINDOW: usize = 512;
/// Number of connections that commands are spread over. Many are needed, because a node runs
/// commands with idempotency tokens one at a time on each connection.
const CONNECTIONS: usize = 32;
/// How long the import waits without any reply before it gives up, as a multiple of the request
/// timeout.
const PATIENCE_TIMEOUTS: u32 = 6;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The service that receives the keys.
pub(super) struct Target {
    /// An id that is unique to this import. It is used in idempotency tokens and as the lease's
    /// value.
    pub(super) run_id: String,
    service: String,
    database: u8,
    members: Vec<String>,
    /// The nodes' RESP addresses. The import currently connects to the first address.
    addresses: Vec<SocketAddr>,
    tls: Option<Arc<ClientConfig>>,
    login: Option<Cmd>,
    connections: Vec<Link>,
    source_run_id: Option<String>,
    timeout: Duration,
    tokens: u64,
    interrupt: Interrupt,
}

impl Target {
    pub(super) fn open(
        client: &Client,
        args: &Import,
        source: &Info,
        timeout: Duration,
        interrupt: Interrupt,
    ) -> anyhow::Result<Self> {
        let cluster = client.fetch(routes::cluster())?;
        let endpoint = resolve(client.endpoint().rsplit("://").next().unwrap_or_default());
        let address_of = |member: &Member| {
            let is_endpoint = Some(&member.name) == cluster.as_seen_by.as_ref();
            let resp = resolve(&member.addresses.resp)?;
            let peer = resolve(&member.addresses.peer).map(|peer| peer.ip());
            reachable(resp, peer, endpoint?.ip(), is_endpoint)
        };
        let mut members: Vec<&Member> = cluster.members.iter().collect();
        members.sort_by_key(|member| Some(&member.name) != cluster.as_seen_by.as_ref());
        let mut addresses = Vec::new();
        for node in &args.node {
            let what = format!("{node:?} is not the address of a node");
            let failure = Failure::usage(what).next("write the address as HOST:PORT");
            addresses.push(resolve(node).ok_or(failure)?);
        }
        if addresses.is_empty() {
            addresses.extend(members.iter().filter_map(|member| address_of(member)));
        }
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut target = Self {
            run_id: format!("import-{:x}-{:x}", now.as_nanos(), std::process::id()),
            service: args.service().to_owned(),
            database: args.into_db,
            members: members.iter().map(|member| member.name.clone()).collect(),
            addresses,
            tls: resp_tls::config(client)?,
            login: client.resp_login(),
            connections: Vec::new(),
            source_run_id: source.get("run_id").map(str::to_owned),
            timeout,
            tokens: 0,
            interrupt,
        };
        if target.includes(source) {
            bail!(
                Failure::refused("the source is a node of the target cluster").next(
                    "give the URL of the Redis server to copy from, and select the target \
                         cluster with -e",
                )
            );
        }
        let connection = target.reconnect().map_err(|why| {
            Failure::new(format!("cannot reach the RESP port of any node: {why}"))
                .next("specify a node's RESP address with --node HOST:PORT")
        })?;
        target.connections.push(connection);
        Ok(target)
    }

    /// Whether `server` is a member of the target cluster. Its node name must match a member's
    /// name. Two clusters may use the same node names, so the check also fails if that member
    /// reports a different `run_id` than `server`.
    fn includes(&self, server: &Info) -> bool {
        let is_other_node_with_same_name = |address: &SocketAddr| {
            self.connect(*address).is_ok_and(|(_, info)| {
                info.node() == server.node() && info.get("run_id") != server.get("run_id")
            })
        };
        self.has_member(server) && !self.addresses.iter().any(is_other_node_with_same_name)
    }

    fn has_member(&self, server: &Info) -> bool {
        let is_named = |member: &String| Some(member.as_str()) == server.node();
        self.members.iter().any(is_named)
    }

    fn connect(&self, address: SocketAddr) -> redis::RedisResult<(Link, Info)> {
        let mut connection = Link::open(address, self.tls.as_ref(), self.timeout)?;
        if let Some(login) = &self.login {
            connection.query(login)?;
        }
        if self.database != 0 {
            connection.query(cmd("SELECT").arg(self.database))?;
        }
        let info: Vec<u8> = redis::from_redis_value(connection.query(cmd("INFO").arg("server"))?)?;
        Ok((connection, Info::parse(&info)))
    }

    /// Connects to the first address that leads to a member of the target cluster. The server's
    /// identity is checked, because with port mapping a member's reported address may lead to
    /// another server, even to the source Redis.
    fn reconnect(&mut self) -> Result<Link, String> {
        let mut why = "no member has an address that this machine can reach".to_owned();
        for _ in 0..self.addresses.len() {
            let Some(&address) = self.addresses.first() else {
                break;
            };
            why = match self.connect(address) {
                Ok((connection, info))
                    if self.has_member(&info)
                        && info.get("run_id") != self.source_run_id.as_deref() =>
                {
                    return Ok(connection);
                }
                Ok(_) => format!("{address} is not a node of this cluster"),
                Err(error) if wire::is_interrupted(&error) => return self.reconnect(),
                Err(error) => format!("{address}: {error}"),
            };
            self.addresses.rotate_left(1);
        }
        Err(why)
    }

    pub(super) fn limits(&mut self) -> Result<Limits, Failure> {
        let reply = self.must(cmd("CONFIG").arg("GET").arg("*").take())?;
        let limits = wire::strings(reply).and_then(|settings| Limits::parse(&settings));
        let least = Limits::WORDS_MIN;
        limits
            .filter(|limits| limits.words >= least)
            .ok_or_else(|| {
                Failure::new(format!(
                    "the import needs commands with {least} arguments, but the node's limit is \
                     lower"
                ))
                .next("raise its limits.args_max")
            })
    }

    /// Builds a command without an idempotency token. Use it only for commands that are safe to run
    /// more than once.
    pub(super) fn repeatable(&self, name: &str, key: &[u8]) -> Cmd {
        cmd(&format!("{}.{name}", self.service)).arg(key).take()
    }

    /// Builds a command with an idempotency token, so that it takes effect at most once, even if an
    /// attempt that timed out arrives after its retry.
    pub(super) fn once(&mut self, name: &str, key: &[u8]) -> Cmd {
        self.tokens += 1;
        let token = format!("{}-{}", self.run_id, self.tokens);
        let name = format!("{}.{name}", self.service);
        let mut command = cmd("VNODE.WITH");
        command.arg("ID").arg(token).arg("--");
        command.arg(name).arg(key).take()
    }

    /// Runs one command, and treats an error reply as a failure.
    pub(super) fn must(&mut self, command: Cmd) -> Result<Value, Failure> {
        Ok(self.must_all(&[command])?.pop().unwrap_or_default())
    }

    /// Like [`Self::send`], but treats an error reply as a failure.
    pub(super) fn must_all(&mut self, commands: &[Cmd]) -> Result<Vec<Value>, Failure> {
        let replies = self.send(commands)?;
        match replies
            .iter()
            .find(|reply| wire::error_code(reply).is_some())
        {
            Some(error) => Err(self.refusal(error)),
            None => Ok(replies),
        }
    }

    /// Retries each command until it gets a non-transient reply. The commands may run in any order.
    pub(super) fn send(&mut self, commands: &[Cmd]) -> Result<Vec<Value>, Failure> {
        let mut replies = Vec::with_capacity(commands.len());
        for window in commands.chunks(WINDOW) {
            replies.extend(self.settle(window)?);
        }
        let is_full = |reply: &&Value| wire::error_code(reply) == Some("OOM");
        match replies.iter().find(is_full) {
            Some(error) => Err(self.refusal(error)),
            None => Ok(replies),
        }
    }

    fn settle(&mut self, commands: &[Cmd]) -> Result<Vec<Value>, Failure> {
        let mut replies: Vec<Option<Value>> = vec![None; commands.len()];
        let mut last_progress = Instant::now();
        loop {
            let open = commands.iter().zip(&mut replies);
            let (open, slots): (Vec<_>, Vec<_>) = open.filter(|(_, slot)| slot.is_none()).unzip();
            let mut trouble = None;
            match self.attempt(open) {
                Err(why) => trouble = Some(why),
                Ok(answers) => {
                    for (slot, reply) in slots.into_iter().zip(answers) {
                        if wire::error_code(&reply)
                            .is_some_and(|code| Fault::decode(code, "").is_outage())
                        {
                            trouble = Some(wire::describe(&reply));
                        } else {
                            *slot = Some(reply);
                            last_progress = Instant::now();
                        }
                    }
                }
            }
            let Some(why) = trouble else {
                return Ok(replies.into_iter().flatten().collect());
            };
            check_interrupt(&self.interrupt)?;
            let patience = self.timeout.saturating_mul(PATIENCE_TIMEOUTS);
            if last_progress.elapsed() > patience {
                let patience = humantime::format_duration(patience);
                let what = format!(
                    "service {} did not respond for {patience}: {why}",
                    self.service
                );
                return Err(Failure::new(what).next(format!("see `host status`, then {RUN_AGAIN}")));
            }
            // Retry on the next node, because the current node may be draining or partitioned from
            // the cluster.
            if !self.connections.is_empty() {
                self.connections.clear();
                self.addresses.rotate_left(1);
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn attempt(&mut self, commands: Vec<&Cmd>) -> Result<Vec<Value>, String> {
        let shares = commands.chunks(commands.len().div_ceil(CONNECTIONS).max(1));
        while self.connections.len() < shares.len() {
            let connection = self.reconnect()?;
            self.connections.push(connection);
        }
        for (connection, share) in self.connections.iter_mut().zip(shares.clone()) {
            connection
                .send(share.iter().copied())
                .map_err(|error| error.to_string())?;
        }
        let mut replies = Vec::with_capacity(commands.len());
        for (connection, share) in self.connections.iter_mut().zip(shares) {
            match connection.receive(share.len()) {
                // A signal interrupted the read, so retry on the same node. Even a cancelled import
                // needs these replies to clean up its partly copied keys.
                Err(error) if wire::is_interrupted(&error) => {
                    self.connections.clear();
                    return self.attempt(commands);
                }
                received => replies.extend(received.map_err(|error| error.to_string())?),
            }
        }
        Ok(replies)
    }

    fn refusal(&self, reply: &Value) -> Failure {
        Failure::new(format!(
            "{} answers {}",
            self.service,
            wire::describe(reply)
        ))
        .next(format!("fix the reported error, then {RUN_AGAIN}"))
    }
}

fn resolve(address: &str) -> Option<SocketAddr> {
    let with_port = address.to_socket_addrs();
    let mut all = with_port.or_else(|_| format!("{address}:80").to_socket_addrs());
    // Prefer IPv4, because nodes listen on IPv4 by default and `localhost` may resolve to `::1`
    // first.
    all.as_mut().ok()?.min_by_key(SocketAddr::is_ipv6)
}

/// Returns the address that this machine can use to reach a member that listens on `resp`. A
/// wildcard IP is replaced by the member's peer IP or the endpoint's IP. Returns `None` if `resp`
/// is a loopback address on another machine.
fn reachable(
    resp: SocketAddr,
    peer: Option<IpAddr>,
    endpoint: IpAddr,
    is_endpoint: bool,
) -> Option<SocketAddr> {
    let peer = peer.filter(|peer| !is_endpoint && !peer.is_unspecified() && !peer.is_loopback());
    let machine = peer.unwrap_or(endpoint);
    match resp.ip() {
        ip if ip.is_unspecified() => Some((machine, resp.port()).into()),
        ip if ip.is_loopback() && !endpoint.is_loopback() => None,
        _ => Some(resp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_replaces_wildcard_addresses_and_skips_loopback_addresses_of_remote_nodes() {
        for (resp, endpoint, is_endpoint, expected) in [
            ("0.0.0.0:1", "192.0.2.1", true, Some("192.0.2.1:1")),
            ("[::]:1", "192.0.2.1", false, Some("192.0.2.2:1")),
            ("192.0.2.3:1", "192.0.2.1", false, Some("192.0.2.3:1")),
            ("127.0.0.1:1", "127.0.0.1", true, Some("127.0.0.1:1")),
            ("127.0.0.1:1", "192.0.2.1", true, None),
        ] {
            let (resp, endpoint) = (resp.parse().unwrap(), endpoint.parse().unwrap());
            let found = reachable(resp, "192.0.2.2".parse().ok(), endpoint, is_endpoint);
            assert_eq!(found, expected.map(|text| text.parse().unwrap()));
        }
    }
}
