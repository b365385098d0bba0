//! Golden bytes of everything that the control plane sends or stores.

#[path = "../../../../../tests/golden/vectors.rs"]
mod vectors;

use foca::Codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use vnode_ring::map::leases::{Lease, LeaseEvent};
use vnode_ring::service::ServiceEvent;
use vnode_ring::{ClusterMap, MapError, MapEvent, Stage};

use self::vectors::Vectors;
use crate::features::FeatureLevel;
use crate::raft::encoding::{decode, encode};
use crate::raft::frames::Frames;
use crate::raft::{Proposal, log, memory, network, snapshots};
use crate::standing::Standing;
use crate::wire::PacketCodec;
use crate::{rpc, wire};

fn vectors() -> Vectors {
    Vectors::load("control.txt")
}

fn check<T: Serialize + DeserializeOwned>(kind: &'static str) {
    check_in::<T>(&vectors(), kind);
}

fn check_in<T: Serialize + DeserializeOwned>(vectors: &Vectors, kind: &'static str) {
    vectors.check(kind, |bytes| {
        let value: T = decode(kind, bytes).unwrap();
        (json!(value), encode(kind, &value).unwrap())
    });
}

#[test]
fn handshake_and_control_frames_match_the_golden_bytes() {
    vectors().check("hello", |frame| {
        let (hello, mut out) = (wire::hello(&frame[4..]).unwrap(), Vec::new());
        wire::put_hello(&hello, &mut out).unwrap();
        (json!(hello), out)
    });
    vectors().check("hello-answer", |frame| {
        let (answer, mut out) = (wire::answer(&frame[4..]).unwrap(), Vec::new());
        wire::put_answer(&answer, &mut out).unwrap();
        (json!(answer), out)
    });
    vectors().check("control-frame", |frame| {
        let (message, mut out) = (wire::message(&frame[4..]).unwrap(), Vec::new());
        wire::put_message(&message, &mut out).unwrap();
        (json!(message), out)
    });
}

#[test]
fn liveness_packets_match_the_golden_bytes() {
    vectors().check("swim-header", |bytes| {
        let (header, mut out) = (PacketCodec.decode_header(bytes).unwrap(), Vec::new());
        PacketCodec.encode_header(&header, &mut out).unwrap();
        (json!(header), out)
    });
    vectors().check("swim-member", |bytes| {
        let (member, mut out) = (PacketCodec.decode_member(bytes).unwrap(), Vec::new());
        PacketCodec.encode_member(&member, &mut out).unwrap();
        (json!(member), out)
    });
}

#[test]
fn cluster_rpcs_match_the_golden_bytes() {
    check::<rpc::ControlRequest>("cluster-request");
    check::<rpc::Answer>("cluster-response");
}

#[test]
fn raft_rpcs_match_the_golden_bytes() {
    check::<network::Request>("raft-request");
    check::<network::Answer>("raft-response");
}

#[test]
fn cluster_map_types_match_the_golden_bytes() {
    check::<ClusterMap>("map");
    check::<Stage>("rollout-stage");
    check::<MapEvent>("map-event");
    check::<MapError>("map-error");
}

#[test]
fn later_changes_and_their_state_match_the_golden_bytes() {
    let vectors = Vectors::load("extensions.txt");
    check_in::<ClusterMap>(&vectors, "map");
    vectors.check("change", |bytes| check_proposal(bytes, FeatureLevel::V4));
    vectors.check("extension", |bytes| {
        let name = format!("\0{}", vectors::to_hex(bytes));
        let event = MapEvent::Service(Box::new(ServiceEvent::UsesTasks(name)));
        let released = encode("event", &event).unwrap();
        let (change, written) = check_proposal(&released, FeatureLevel::V3);
        assert_eq!(written, released);
        (change, bytes.to_vec())
    });
}

#[test]
fn released_events_have_the_same_bytes_at_every_level() {
    for level in [FeatureLevel::V1, FeatureLevel::LATEST] {
        vectors().check("map-event", |bytes| check_proposal(bytes, level));
    }
}

/// Asserts that forwarding a proposal of `event` keeps its bytes. Returns its change, and the bytes
/// with which a node at `level` proposes that.
fn check_proposal(event: &[u8], level: FeatureLevel) -> (serde_json::Value, Vec<u8>) {
    let bytes = [&[7], event].concat();
    let read: Proposal = decode("proposal", &bytes).unwrap();
    assert_eq!(encode("proposal", &read).unwrap(), bytes);
    let written = encode("proposal", &Proposal::new(7, read.change(), level)).unwrap();
    (json!(read.change()), written[1..].to_vec())
}

#[test]
fn lease_types_match_the_golden_bytes() {
    let vectors = Vectors::load("leases.txt");
    check_in::<LeaseEvent>(&vectors, "lease-event");
    check_in::<Lease>(&vectors, "lease");
}

#[test]
fn log_snapshot_and_membership_records_match_the_golden_bytes() {
    check::<log::Record>("raft-log-record");
    check::<snapshots::Snapshot>("raft-snapshot");
    check::<Standing>("standing");
    check::<(memory::file::Identity, memory::Record)>("marks");
}

#[test]
fn file_framing_matches_the_golden_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let mut file = Frames::replace(&path, b"first").unwrap();
    file.append(b"second").unwrap();
    vectors().assert_bytes("framed-file", &std::fs::read(path).unwrap());
}
