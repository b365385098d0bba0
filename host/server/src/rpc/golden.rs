//! Golden byte vectors of the RPCs between nodes.

#[path = "../../../../tests/golden/vectors.rs"]
mod vectors;

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use vnode_handoff::{partition_sizes, status};
use vnode_ring::rollout::gate::Sample;
use vnode_ring::rollout::shadow::Compared;
use vnode_rollout::driver;
use vnode_runtime::peer::rpc::{Rpc, from_bytes, observe, to_bytes};
use vnode_runtime::router::remote_coverage;

use self::vectors::Vectors;
use crate::vnodes;

fn check<T: Serialize + DeserializeOwned>(kind: &str) {
    Vectors::load("coordinator.txt").check(kind, |bytes| {
        let value: T = from_bytes(bytes).unwrap();
        (serde_json::json!(value), to_bytes(&value))
    });
}

#[test]
fn rpc_requests_match_the_golden_bytes() {
    check::<Rpc>("request");
}

#[test]
fn rpc_responses_match_the_golden_bytes() {
    check::<remote_coverage::Answer>("page");
    check::<partition_sizes::PartitionSizes>("holdings");
    check::<[Sample; 2]>("samples");
    check::<Option<driver::Gate>>("gate");
    check::<BTreeMap<String, Compared>>("compared");
    check::<Vec<status::TransferStatus>>("transfers");
    check::<Vec<vnodes::VnodeStatus>>("vnodes");
    check::<vnode_runtime::keyspace::Answer>("key-counts");
    check::<Vec<observe::KeyRate>>("hot-keys");
    check::<observe::LogLines>("log-lines");
}
