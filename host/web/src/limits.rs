//! The listener's limits by name: what each tells a client that exceeds it, and the operator.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The least time between two warnings about one limit, so that clients cannot flood the log.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// How long the node counts as full after a refusal.
const FULL_FOR: Duration = Duration::from_secs(10);

/// A reason to refuse a client that has nothing to do with its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    HeadSize,
    BodySize,
    UploadSize,
    ReadTime,
    Rate,
    UserRate,
    Connections,
    Requests,
    Watches,
    Memory,
    WatchedValues,
    NodeConnections,
    NodeMemory,
    NodeQueries,
}

/// How a limit is reported.
pub(crate) struct Description {
    /// Its label in metrics and logs.
    name: &'static str,
    pub(crate) status: StatusCode,
    pub(crate) code: &'static str,
    /// What the client is told.
    pub(crate) message: &'static str,
    /// What the operator can do.
    hint: &'static str,
}

impl Limit {
    #[rustfmt::skip]
    pub(crate) fn describe(self) -> Description {
        const SIZE: (StatusCode, &str) = (StatusCode::PAYLOAD_TOO_LARGE, "TOOBIG");
        const TIME: (StatusCode, &str) = (StatusCode::REQUEST_TIMEOUT, "TIMEOUT");
        const CLIENT: (StatusCode, &str) = (StatusCode::TOO_MANY_REQUESTS, "BUSY");
        const NODE: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "BUSY");
        const SHARED: &str = "if the address is a proxy, add it to --web-proxies; if many people \
                              share it, raise --web-client-connections-max";
        const PROXY: &str = "if the address is a proxy, add it to --web-proxies";
        let (name, (status, code), message, hint) = match self {
            Limit::HeadSize => ("head_size", SIZE,
                "the headers are too long", "look for large cookies or tokens"),
            Limit::BodySize => ("body_size", SIZE,
                "the message is too long", "raise --web-body-bytes-max"),
            Limit::UploadSize => ("upload_size", SIZE,
                "the upload is too long", "raise the limit of the route or of the signed URL"),
            Limit::ReadTime => ("read_time", TIME,
                "the request did not arrive in time", "raise --request-read-timeout"),
            Limit::Rate => ("client_rate", CLIENT,
                "too many requests; slow down",
                "if the address is a proxy, add it to --web-proxies; or raise --web-client-rate-max"),
            Limit::UserRate => ("user_rate", CLIENT,
                "too many requests of this user; slow down", "raise --web-client-rate-max"),
            Limit::Connections => ("client_connections", CLIENT,
                "your address has too many connections; close some", SHARED),
            Limit::Requests => ("client_requests", CLIENT,
                "your address has too many requests in progress; slow down", SHARED),
            Limit::Watches => ("client_watches", CLIENT,
                "your address has too many watches; cancel some", SHARED),
            Limit::Memory => ("client_memory", CLIENT,
                "your address has too much data in transit; slow down", PROXY),
            Limit::WatchedValues => ("client_values", CLIENT,
                "your address watches too much data; cancel some watches", PROXY),
            Limit::NodeConnections => ("node_connections", NODE,
                "this node has too many connections; retry with backoff",
                "raise --connections-max and the open-file limit, or add nodes"),
            Limit::NodeMemory => ("node_memory", CLIENT,
                "this node has too much data in transit; retry with backoff",
                "make bodies and responses smaller, or add nodes"),
            Limit::NodeQueries => ("node_queries", NODE,
                "this node has too many live queries; retry with backoff",
                "watch fewer or smaller values, or add nodes"),
        };
        Description { name, status, code, message, hint }
    }

    /// Whether all clients share the limit. One client's excess is no problem of the node.
    fn is_shared(self) -> bool {
        matches!(
            self,
            Limit::NodeConnections | Limit::NodeMemory | Limit::NodeQueries
        )
    }
}

/// The refusals at each limit.
#[derive(Default)]
pub(crate) struct Tally(Mutex<BTreeMap<Limit, Refusals>>);

struct Refusals {
    count: u64,
    last: Instant,
    next_warning: Instant,
}

impl Tally {
    /// Counts a refusal, and logs it unless this limit was logged recently.
    #[cold]
    pub(crate) fn note(&self, limit: Limit, client: Option<IpAddr>) {
        let (now, mut all) = (Instant::now(), self.0.lock());
        let refusals = all.entry(limit).or_insert(Refusals {
            count: 0,
            last: now,
            next_warning: now,
        });
        let total = refusals.count + 1;
        (refusals.count, refusals.last) = (total, now);
        if refusals.next_warning <= now {
            refusals.next_warning = now + WARN_EVERY;
            drop(all);
            let Description { name, hint, .. } = limit.describe();
            let client = client.map(tracing::field::display);
            tracing::warn!(
                limit = name,
                client,
                total,
                hint,
                "a web client was refused"
            );
        }
    }

    pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
        let all = self.0.lock();
        Vec::from_iter(
            all.iter()
                .map(|(limit, one)| (limit.describe().name, one.count)),
        )
    }

    /// The shared limits that were just reached, each with a hint.
    pub(crate) fn reached(&self) -> Vec<(&'static str, &'static str)> {
        let all = self.0.lock();
        let reached = all
            .iter()
            .filter(|(limit, one)| limit.is_shared() && one.last.elapsed() < FULL_FOR);
        let described = reached.map(|(limit, _)| limit.describe());
        described.map(|one| (one.name, one.hint)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_refusal_at_a_shared_limit_is_a_problem() {
        let tally = Tally::default();
        for limit in [Limit::Rate, Limit::Rate, Limit::NodeMemory] {
            tally.note(limit, None);
        }
        assert!(matches!(tally.reached()[..], [("node_memory", _)]));
        tokio::time::advance(FULL_FOR).await;
        assert!(tally.reached().is_empty());
        assert_eq!(tally.counts(), [("client_rate", 2), ("node_memory", 1)]);
    }
}
