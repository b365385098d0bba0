//! Converts between a node's flags and the settings of a service in the cluster map.

use std::time::Duration;

use vnode_config::{Config, Consistency, Demands, HashId, Replication};
use vnode_ring::service::{Mode, N_MAX, Placement, Settings};
use vnode_wasm::Guest;

const _: () = assert!(N_MAX == vnode_config::N_MAX);

/// Builds the settings of a service from the node's flags and the guest's defaults.
pub fn from_flags(config: &Config, service: &str, guest: &Guest) -> Settings {
    let own = config.services.get(service).copied().unwrap_or_default();
    let mut settings =
        of_replication(config.service_replication(service, guest.descriptor().quorum));
    settings.last_write_wins = own.last_write_wins;
    settings.limits.request_timeout_ms = own.request_timeout.map(milliseconds);
    let wanted = config.consistency.get(service);
    if wanted.map_or(guest.is_strong(), |wanted| *wanted == Consistency::Strong) {
        settings.mode = Mode::Strong;
    }
    let is_single = match config.placement.get(service) {
        Some(wanted) => *wanted == vnode_config::Placement::Single,
        None => is_single_by_default(guest, settings.mode, config.hash == HashId::Slots),
    };
    if is_single {
        (settings.mode, settings.placement) = (Mode::Strong, Placement::Single);
    }
    settings
}

/// Whether a new service has single placement if the operator does not choose one. Clients of a
/// ring with hash slots expect their keys to be spread.
#[doc(hidden)]
pub fn is_single_by_default(guest: &Guest, mode: Mode, has_slots: bool) -> bool {
    let is_preferred = guest.server().is_some_and(|server| server.single_placement);
    is_preferred && mode == Mode::Strong && !has_slots
}

/// The number of partitions that store each key under these settings; see
/// [`Service::n`](super::Service::n).
pub(super) fn causal_replicas(settings: &Settings) -> u16 {
    if settings.mode == Mode::Strong {
        1
    } else {
        settings.replicas()
    }
}

pub(super) fn of_replication(replication: Replication) -> Settings {
    let Replication { n, r, w, demands } = replication;
    Settings {
        n,
        r,
        w,
        pr: demands.pr,
        pw: demands.pw,
        dw: demands.dw,
        node_confirms: demands.node_confirms,
        ..Settings::default()
    }
}

/// A strong service has no quorums: its commands run as if there were one replica.
pub(super) fn replication(settings: &Settings) -> Replication {
    if settings.mode != Mode::Causal {
        return Replication {
            n: 1,
            r: 1,
            w: 1,
            demands: Demands::default(),
        };
    }
    Replication {
        n: settings.n,
        r: settings.r,
        w: settings.w,
        demands: Demands {
            pr: settings.pr,
            pw: settings.pw,
            dw: settings.dw,
            node_confirms: settings.node_confirms,
        },
    }
}

/// The service's request timeout, capped by the node's limit `most`.
pub(super) fn request_timeout(settings: &Settings, most: Duration) -> Duration {
    let own = settings
        .limits
        .request_timeout_ms
        .map(Duration::from_millis);
    own.map_or(most, |own| own.min(most))
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
