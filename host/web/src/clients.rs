//! The limits on each client: its connections, its watches, its requests and their rate, and the
//! memory that their bodies and responses hold.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::time::Instant;
use vnode_ring::rate::Debt;

use crate::Settings;

/// The burst that a client may send, as a duration at its rate limit.
const BURST: Duration = Duration::from_secs(1);
/// The memory for the bodies of all requests and responses, and the share of it that one
/// address may hold.
const BODIES_BYTES_MAX: usize = 256 << 20;
const CLIENT_SHARE: usize = 8;
/// The memory that every request is granted, so that large bodies cannot starve small ones.
const SMALL_BYTES: usize = 16 << 10;
/// An address's limit on watches, as a multiple of its limit on connections.
const WATCHES_PER_CONNECTION: usize = 16;
/// The number of clients at which idle ones are first removed.
const SWEEP_MIN: usize = 1024;

/// The usage of all clients.
pub(crate) struct Clients {
    connections_max: usize,
    client_connections_max: usize,
    client_bytes_max: usize,
    /// The interval between two requests at the rate limit.
    interval: Duration,
    limits_loopback: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    usage: BTreeMap<Client, Usage>,
    sweep_at: usize,
    connections: usize,
    watches: usize,
    body_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    Address(IpAddr),
    User(String),
}

#[derive(Default)]
struct Usage {
    connections: usize,
    watches: usize,
    requests: usize,
    body_bytes: usize,
    debt: Debt<Instant>,
}

/// An open connection.
pub(crate) struct Connection {
    clients: Arc<Clients>,
    client: Option<Client>,
}

/// An open watch.
pub(crate) struct Counted {
    clients: Arc<Clients>,
    client: Option<Client>,
}

/// A request in progress.
pub(crate) struct Ticket {
    clients: Arc<Clients>,
    /// `None` if the client has no limits.
    client: Option<Client>,
    /// The unused part of [`SMALL_BYTES`].
    free_bytes: usize,
    body_bytes: usize,
}

impl Clients {
    pub(crate) fn new(settings: &Settings) -> Clients {
        let rate = u32::try_from(settings.client_rate_max).unwrap_or(u32::MAX);
        Clients {
            connections_max: settings.connections_max,
            client_connections_max: settings.client_connections_max,
            client_bytes_max: settings.body_bytes_max.max(BODIES_BYTES_MAX / CLIENT_SHARE),
            interval: Duration::from_secs(1) / rate.max(1),
            limits_loopback: settings.limits_loopback,
            state: Mutex::default(),
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.state.lock().connections
    }

    pub(crate) fn watches(&self) -> usize {
        self.state.lock().watches
    }

    /// The client whose limits an address counts against; `None` if it has none.
    fn client(&self, address: IpAddr) -> Option<Client> {
        (self.limits_loopback || !address.is_loopback()).then(|| Client::Address(network(address)))
    }

    /// Admits a connection. `address` is `None` for a proxy, which connects for many clients.
    pub(crate) fn connect(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Connection> {
        let (client, mut state) = (address.and_then(|one| self.client(one)), self.state.lock());
        if state.connections >= self.connections_max {
            return None;
        }
        if let Some(client) = &client {
            let usage = state.usage_of(client);
            if usage.connections >= self.client_connections_max {
                return None;
            }
            usage.connections += 1;
        }
        state.connections += 1;
        let clients = Arc::clone(self);
        Some(Connection { clients, client })
    }

    /// Admits a request, unless its address sends too many.
    pub(crate) fn begin(self: &Arc<Self>, address: IpAddr) -> Option<Ticket> {
        let client = self.client(address);
        if let Some(client) = &client {
            let mut state = self.state.lock();
            let usage = state.usage_of(client);
            if usage.requests >= self.client_connections_max || !usage.pay(self.interval) {
                return None;
            }
            usage.requests += 1;
        }
        Some(Ticket {
            clients: Arc::clone(self),
            client,
            free_bytes: SMALL_BYTES,
            body_bytes: 0,
        })
    }
}

impl State {
    fn usage_of(&mut self, client: &Client) -> &mut Usage {
        if self.usage.len() >= self.sweep_at {
            let now = Instant::now();
            (self.usage).retain(|_, one| {
                one.connections + one.watches + one.requests > 0 || !one.debt.at(now).is_zero()
            });
            self.sweep_at = SWEEP_MIN.max(2 * self.usage.len());
        }
        self.usage.entry(client.clone()).or_default()
    }
}

impl Usage {
    /// Counts a request against the rate, unless that would exceed the burst.
    fn pay(&mut self, interval: Duration) -> bool {
        self.debt.try_charge(interval, BURST, Instant::now())
    }
}

impl Ticket {
    /// Counts the request against the rate of its user too. Returns false if that is exceeded.
    pub(crate) fn admit_user(&self, identity: &str) -> bool {
        self.client.is_none() || {
            let (user, mut state) = (Client::User(identity.to_owned()), self.clients.state.lock());
            state.usage_of(&user).pay(self.clients.interval)
        }
    }

    /// Admits a watch, unless the request's address has too many.
    pub(crate) fn count_watch(&self) -> Option<Counted> {
        let mut state = self.clients.state.lock();
        if let Some(client) = &self.client {
            let usage = state.usage_of(client);
            if usage.watches
                >= self
                    .clients
                    .client_connections_max
                    .saturating_mul(WATCHES_PER_CONNECTION)
            {
                return None;
            }
            usage.watches += 1;
        }
        state.watches += 1;
        Some(Counted {
            clients: Arc::clone(&self.clients),
            client: self.client.clone(),
        })
    }

    /// Keeps the request in progress until the last reference to `body` is dropped.
    pub(crate) fn attach(self, body: Bytes) -> Bytes {
        struct Attached(
            Bytes,
            #[expect(dead_code, reason = "it acts when dropped")] Ticket,
        );
        impl AsRef<[u8]> for Attached {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Attached(body, self))
    }

    /// Reserves memory for a body. Returns false if a memory limit would be exceeded.
    pub(crate) fn hold(&mut self, bytes: usize) -> bool {
        if let Some(left) = self.free_bytes.checked_sub(bytes) {
            self.free_bytes = left;
            return true;
        }
        let mut state = self.clients.state.lock();
        if state.body_bytes + bytes > BODIES_BYTES_MAX {
            return false;
        }
        if let Some(client) = &self.client {
            let usage = state.usage_of(client);
            if usage.body_bytes + bytes > self.clients.client_bytes_max {
                return false;
            }
            usage.body_bytes += bytes;
        }
        state.body_bytes += bytes;
        self.body_bytes += bytes;
        true
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.client.is_none() && self.body_bytes == 0 {
            return;
        }
        let mut state = self.clients.state.lock();
        state.body_bytes -= self.body_bytes;
        if let Some(usage) = self
            .client
            .as_ref()
            .and_then(|one| state.usage.get_mut(one))
        {
            usage.requests -= 1;
            usage.body_bytes -= self.body_bytes;
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut state = self.clients.state.lock();
        state.watches -= 1;
        if let Some(usage) = self
            .client
            .as_ref()
            .and_then(|one| state.usage.get_mut(one))
        {
            usage.watches -= 1;
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.clients.state.lock();
        state.connections -= 1;
        if let Some(usage) = self
            .client
            .as_ref()
            .and_then(|one| state.usage.get_mut(one))
        {
            usage.connections -= 1;
        }
    }
}

/// The addresses that count as one client. An IPv6 subscriber has at least a /64 network.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

pub(crate) fn is_proxy(proxies: &[IpNet], address: IpAddr) -> bool {
    proxies.iter().any(|network| network.contains(&address))
}

/// The address of a request's client. Each proxy appends the address that it saw, so the header is
/// read from its end, and only as far as trusted proxies have written it.
pub(crate) fn client_address(proxies: &[IpNet], peer: IpAddr, headers: &HeaderMap) -> IpAddr {
    let mut client = peer;
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    while is_proxy(proxies, client)
        && let Some(entry) = entries.next().and_then(|entry| str::from_utf8(entry).ok())
        && let Ok(address) = (entry.trim().parse::<IpAddr>()).or_else(|_| {
            entry
                .trim()
                .parse::<SocketAddr>()
                .map(|with_port| with_port.ip())
        })
    {
        client = address.to_canonical();
    }
    client
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn clients(limits_loopback: bool) -> Arc<Clients> {
        Arc::new(Clients::new(&Settings {
            tls: None,
            proxies: Vec::new(),
            body_bytes_max: 1,
            read_timeout: BURST,
            connections_max: 3,
            client_connections_max: 2,
            client_rate_max: 10,
            limits_loopback,
        }))
    }

    #[test]
    fn x_forwarded_for_is_trusted_only_from_configured_proxies() {
        let proxies = ["10.0.0.0/8".parse().unwrap()];
        let client = |peer, header: &str| {
            let headers = [("x-forwarded-for".parse().unwrap(), header.parse().unwrap())];
            client_address(&proxies, ip(peer), &HeaderMap::from_iter(headers))
        };
        assert_eq!(client("192.0.2.1", "192.0.2.9"), ip("192.0.2.1"));
        assert_eq!(
            client("10.0.0.1", "192.0.2.9, 192.0.2.2:81, 10.0.0.2"),
            ip("192.0.2.2")
        );
        assert_eq!(client("10.0.0.1", "192.0.2.9, junk"), ip("10.0.0.1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_counts_against_its_address_until_it_is_dropped() {
        let (clients, address) = (clients(false), ip("192.0.2.1"));
        let mut ticket = clients.begin(address).unwrap();
        assert!(ticket.hold(BODIES_BYTES_MAX / CLIENT_SHARE));
        let unsent = ticket.attach(Bytes::from_static(b"body")).split_off(2);
        let mut next = clients.begin(address).unwrap();
        assert!(!next.hold(SMALL_BYTES + 1));
        drop(unsent);
        assert!(next.hold(SMALL_BYTES + 1));
    }

    #[tokio::test(start_paused = true)]
    async fn connection_rate_and_memory_limits_apply_per_network() {
        let (clients, one, other) = (clients(false), ip("2001:db8::1"), ip("192.0.2.1"));
        let open =
            [one, ip("2001:db8::2"), one, other, other].map(|one| clients.connect(Some(one)));
        assert_eq!(
            open.each_ref().map(Option::is_some),
            [true, true, false, true, false]
        );
        drop(open);
        assert_eq!(clients.connections(), 0);

        let admitted = |address| (0..100).filter_map(|_| clients.begin(address)).count();
        assert_eq!([one, other, ip("127.0.0.1")].map(admitted), [10, 10, 100]);
        tokio::time::advance(BURST / 2).await;
        assert_eq!(admitted(one), 5);

        let mut ticket = clients.begin(other).unwrap();
        assert!(
            ticket.hold(BODIES_BYTES_MAX / CLIENT_SHARE)
                && ticket.hold(SMALL_BYTES)
                && !ticket.hold(1)
        );
        assert_eq!((0..100).filter(|_| ticket.admit_user("ada")).count(), 10);
        drop(ticket);
        assert!(clients.begin(other).unwrap().hold(SMALL_BYTES + 1));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_have_left_are_forgotten() {
        let clients = clients(true);
        for address in 0..100_000_u32 {
            clients.begin(address.to_be_bytes().into()).unwrap();
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert!(clients.state.lock().usage.len() <= SWEEP_MIN);
    }
}
