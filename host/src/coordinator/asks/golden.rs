//! Golden bytes of the RPCs between coordinators.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use vnode_ring::rollout::gate::Sample;
use vnode_ring::rollout::shadow::Compared;

use super::{Ask, from_bytes, to_bytes};
use crate::coordinator::{distant, holdings, rollouts, transfer_status, vnodes};
use crate::vnode::golden::Vectors;

fn check<T: Serialize + DeserializeOwned>(kind: &str) {
    Vectors::load("coordinator.txt").check(kind, |bytes| {
        let value: T = from_bytes(bytes).unwrap();
        (serde_json::json!(value), to_bytes(&value))
    });
}

#[test]
fn requests() {
    check::<Ask>("request");
}

#[test]
fn responses() {
    check::<distant::Answer>("page");
    check::<holdings::Holdings>("holdings");
    check::<[Sample; 2]>("samples");
    check::<Option<rollouts::Gate>>("gate");
    check::<BTreeMap<String, Compared>>("compared");
    check::<Vec<transfer_status::TransferStatus>>("transfers");
    check::<Vec<vnodes::VnodeStatus>>("vnodes");
}
