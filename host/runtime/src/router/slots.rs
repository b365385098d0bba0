//! Implements `CLUSTER`, which describes the ring as hash slots, so that clients can send each
//! command straight to the node that serves its key.
//!
//! The slot map is only a routing hint, since any node can forward a command. Redirection is
//! implemented in `client::cluster_client`.

use std::net::SocketAddr;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_protocol::resp::slots::{NO_SLOTS, SlotMap, SlotNode};
use vnode_protocol::resp::value::Value;
use vnode_ring::{Addresses, BITS_BELOW_SLOT, HashId, NodeName, PartitionId, View, slot};

use crate::Runtime;
use crate::replication::replicas;

/// Runs a subcommand whose name and arity have been checked.
pub(crate) fn run(runtime: &Runtime, words: &CommandArgs) -> Result<Value, Failure> {
    let view = runtime.view();
    let has_slots = view.ring().hash() == HashId::Slots;
    let map = || slot_map(&view, routed_service(runtime, &view));
    Ok(match words.get(1).to_ascii_lowercase().as_slice() {
        b"info" => SlotMap::info(has_slots.then(map).as_ref()),
        _ if !has_slots => return Err(Failure::Usage(NO_SLOTS.into())),
        b"keyslot" => Value::Int(slot(words.get(2)).into()),
        b"myid" => Value::bulk(id_of(view.me())),
        b"nodes" => map().nodes(),
        b"shards" => map().shards(),
        _ => map().slots(),
    })
}

/// Whether the subcommand is `CLUSTER SLOTS` or `CLUSTER SHARDS`, which return the slot map.
pub(crate) fn gives_slots(words: &CommandArgs) -> bool {
    let is = |name: &[u8]| words.get(1).eq_ignore_ascii_case(name);
    is(b"slots") || is(b"shards")
}

/// Returns a predicate: whether the slot map assigns a range to this node.
pub(crate) fn own_ranges<'a>(
    runtime: &'a Runtime,
    view: &'a View,
) -> impl Fn(PartitionId) -> bool + 'a {
    let service = routed_service(runtime, view);
    move |range| announced(view, service, range) == view.my_position()
}

/// The member that the slot map lists for a range, as an index into the view's nodes.
fn announced(view: &View, service: Option<&Service>, range: PartitionId) -> Option<u16> {
    let runner = service.and_then(|service| runner_of(view, service, range));
    runner.or(view.my_position())
}

pub(crate) fn range_of(view: &View, slot: u16) -> PartitionId {
    let size = view.ring().size();
    size.range_of(u64::from(slot) << BITS_BELOW_SLOT)
}

/// The service whose placement the slot map describes. Different services may serve a slot on
/// different nodes, so this picks the service that has `GET`, which Redis clients most likely use.
pub(crate) fn routed_service<'a>(runtime: &'a Runtime, view: &View) -> Option<&'a Service> {
    let (served, names) = (runtime.served(view), view.map().services().short_names());
    let with_get = served
        .iter()
        .find(|one| names.get("GET") == Some(&one.name()));
    with_get.or(served.first()).map(|service| &***service)
}

fn slot_map(view: &View, service: Option<&Service>) -> SlotMap {
    let members = view.map().members().iter();
    let mut nodes = Vec::from_iter(members.map(|(name, member)| {
        let (host, port) = client_address(&member.card.addresses);
        SlotNode {
            id: id_of(name),
            host,
            port,
            is_me: name == view.me(),
            is_up: view.is_up(name),
            slots: Vec::new(),
        }
    }));
    let size = view.ring().size();
    let slot_of = |hash: u64| u16::try_from(hash >> BITS_BELOW_SLOT).unwrap_or(u16::MAX);
    // Iterate in hash order, which starts with the range of partition 1.
    for range in (1..=size.get()).map(|number| size.at(number)) {
        let runner = announced(view, service, range).map(usize::from);
        let Some(node) = runner.and_then(|runner| nodes.get_mut(runner)) else {
            continue;
        };
        let (first, last) = size.hash_range(range);
        let (first, last) = (slot_of(first), slot_of(last));
        let joined = node.slots.pop_if(|before| before.end() + 1 == first);
        node.slots
            .push(joined.map_or(first, |before| *before.start())..=last);
    }
    let epoch = view.map().epoch();
    SlotMap { epoch, nodes }
}

/// The index in the view of the member that runs the commands of a range, if that member is up.
pub(crate) fn runner_of(view: &View, service: &Service, mut range: PartitionId) -> Option<u16> {
    if service.placement.hash == HashId::Single {
        range = view.ring().size().range_of(service.placement.hash_of(b""));
    }
    let runner = replicas::holders(view, service, range).first()?.node;
    view.is_up(view.nodes().get(usize::from(runner))?)
        .then_some(runner)
}

/// The host and port for clients. A wildcard address is replaced by the host that peers use.
pub(crate) fn client_address(addresses: &Addresses) -> (String, u16) {
    let resp = addresses.resp.parse::<SocketAddr>().ok();
    let host = match resp.map(|resp| resp.ip()).filter(|ip| !ip.is_unspecified()) {
        Some(ip) => ip.to_string(),
        None => {
            let (host, _) = addresses.peer.rsplit_once(':').unwrap_or_default();
            host.trim_matches(['[', ']']).to_owned()
        }
    };
    (host, resp.map_or(0, |resp| resp.port()))
}

fn id_of(node: &NodeName) -> String {
    HashId::EtfSha1
        .hash(b"node", node.as_str().as_bytes())
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_client_address_is_replaced_by_the_host_of_the_peer_address() {
        for (resp, peer, host) in [
            ("192.0.2.1:7379", "192.0.2.2:7381", "192.0.2.1"),
            ("0.0.0.0:7379", "node1.example:7381", "node1.example"),
            ("[::]:7379", "[2001:db8::1]:7381", "2001:db8::1"),
        ] {
            let (resp, peer, http) = (resp.into(), peer.into(), String::new());
            assert_eq!(
                client_address(&Addresses { resp, http, peer }),
                (host.into(), 7379)
            );
        }
    }
}
