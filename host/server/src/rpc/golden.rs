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
use vnode_runtime::clock::ClockReport;
use vnode_runtime::peer::rpc::{Call, CallError, Rpc, from_bytes, observe, to_bytes};
use vnode_runtime::router::remote_coverage;

use self::vectors::Vectors;
use super::{ALL, clocks, relay};
use crate::vnodes;

/// An RPC that has a handler.
pub(super) struct Declared {
    tag: &'static [u8],
    recode: fn(&[u8]) -> Option<Vec<u8>>,
}

impl Declared {
    pub(super) const fn of<C: Call>() -> Declared {
        Declared {
            tag: C::TAG,
            recode: |bytes| C::decode(bytes).map(|request| request.encode()),
        }
    }
}

fn check<T: Serialize + DeserializeOwned>(kind: &str) {
    Vectors::load("coordinator.txt").check(kind, |bytes| {
        let value: T = from_bytes(bytes).unwrap();
        (serde_json::json!(value), to_bytes(&value))
    });
}

#[test]
fn rpc_requests_match_the_golden_bytes() {
    Vectors::load("coordinator.txt").check("request", |bytes| {
        let released: Rpc = from_bytes(bytes).unwrap();
        assert_eq!(to_bytes(&released), bytes);
        let recoded = ALL.iter().find_map(|one| (one.recode)(bytes));
        (serde_json::json!(released), recoded.unwrap())
    });
    let names = vec![vec![9]];
    assert_eq!(relay::CheckCongestion { names }.encode(), [250, 1, 1, 1, 9]);
    assert_eq!(clocks::GetClocks {}.encode(), [250, 0]);
}

#[test]
fn a_coverage_page_with_quorums_matches_the_golden_bytes() {
    let bytes =
        b"\xfa\x06\x02kv\x01\0\x05CLEAR\0\x09\x02\x01\x0a\x0b\x0c\x07\x06\x05\x04\x03\x02\x01\x64";
    let request = remote_coverage::WritePage::decode(bytes).unwrap();
    assert_eq!(request.encode(), bytes);
    let quorums = serde_json::json!({
        "n": 7, "r": 6, "w": 5, "pr": 4, "pw": 3, "dw": 2, "node_confirms": 1, "timeout_ms": 100,
    });
    assert_eq!(serde_json::json!(request.quorums), quorums);
}

#[test]
fn tags_are_listed_in_order_and_none_is_a_prefix_of_another() {
    for (one, next) in ALL.iter().zip(&ALL[1..]) {
        assert!(
            one.tag < next.tag && !next.tag.starts_with(one.tag),
            "{:?}",
            next.tag
        );
    }
}

#[test]
fn a_reply_is_wrapped_only_if_an_older_release_may_refuse_its_request() {
    let (system_ms, time_ms) = (7, Some(9));
    let reply = clocks::GetClocks::encode_reply(&ClockReport { system_ms, time_ms });
    assert_eq!(reply, [0, 7, 1, 9]);
    assert_eq!(vnodes::GetVnodes::encode_reply(&Vec::new()), [0]);
    let refusal = clocks::GetClocks::decode_reply(&to_bytes(&Err::<(), _>("unknown")));
    assert!(matches!(refusal, Err(CallError::Unsupported)));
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
