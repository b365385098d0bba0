//! The fuzz target `peer`, which decodes the messages that nodes send on data and control links.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets panic on purpose to report a bug"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use bytes::BytesMut;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use vnode::{replica, trace};
use vnode_cluster::wire;
use vnode_ring::{ClusterMap, MapEvent, strong};

use crate::peer::frame::{self, Answer, RequestFrame};
use crate::peer::rpc::{self, Rpc};

const COMMANDS: &str = include_str!("../../../tests/golden/commands.txt");
const CONTROL: &str = include_str!("../../../tests/golden/control.txt");
const COORDINATOR: &str = include_str!("../../../tests/golden/coordinator.txt");
const REPLICAS: &str = include_str!("../../../tests/golden/replicas.txt");
/// The size of a frame's length prefix.
const HEAD_BYTES: usize = 4;

/// One fuzzed format: its check function, and the file and kind of its golden vectors.
type Format = (fn(&[u8]), &'static str, &'static str);

const FORMATS: [Format; 8] = [
    (check_data_link, COMMANDS, "re"),
    (check_hello, CONTROL, "hello"),
    (check_control_frame, CONTROL, "control-frame"),
    (check_serde::<Rpc>, COORDINATOR, "request"),
    (check_serde::<ClusterMap>, CONTROL, "map "),
    (check_serde::<MapEvent>, CONTROL, "map-event"),
    (check_strong, REPLICAS, "strong-"),
    (check_replica_answer, REPLICAS, "done-traced"),
];

/// The fuzzer's entry point. The first input byte selects a format, and the remaining bytes are
/// checked in that format.
pub fn check(input: &[u8]) {
    if let Some((&format, bytes)) = input.split_first() {
        FORMATS[usize::from(format) % FORMATS.len()].0(bytes);
    }
}

/// Checks that frames decode the same however the input is split, and survive a round trip.
fn check_data_link(bytes: &[u8]) {
    let whole = recode(bytes, bytes.len().max(1));
    // An oversized frame ends the link at once, so the frames before it may or may not be read.
    let Some(frames) = whole else {
        return assert_eq!(recode(bytes, 3), None);
    };
    assert_eq!(recode(bytes, 1 + bytes.len() % 13).as_ref(), Some(&frames));
    let valid: Vec<_> = frames.into_iter().filter(|one| !one.is_empty()).collect();
    let again = valid.concat();
    assert_eq!(recode(&again, again.len().max(1)), Some(valid));
}

/// Decodes and re-encodes each frame. A rejected frame yields an empty vector.
fn recode(bytes: &[u8], piece: usize) -> Option<Vec<Vec<u8>>> {
    let (mut buffer, mut all, now) = (BytesMut::new(), Vec::new(), Instant::now());
    for piece in bytes.chunks(piece) {
        let is_short = piece.len() < frame::missing_bytes(&buffer);
        buffer.extend_from_slice(piece);
        let frames = frame::take(&mut buffer).ok()?;
        for (request, answer) in frames.requests(now).zip(frames.answers()) {
            assert!(!is_short && (request.is_err() || answer.is_err()));
            let mut out = Vec::new();
            match (request, answer) {
                (Ok(RequestFrame::Services(end, names)), _) => {
                    frame::put_services(&mut out, end, &names)
                }
                (Ok(RequestFrame::Command(one)), _) => {
                    frame::put_command(
                        &mut out,
                        one.id,
                        one.epoch,
                        &one.request,
                        (one.witness, &one.entrusted),
                    );
                }
                (_, Ok(Answer::Reply(id, reply))) => frame::put_reply(&mut out, id, reply),
                (_, Ok(Answer::Stale(id, epoch))) => frame::put_stale(&mut out, id, epoch),
                (Err(_), Err(_)) => {}
            }
            all.push(out);
        }
    }
    Some(all)
}

fn check_hello(bytes: &[u8]) {
    let frame = bytes.get(HEAD_BYTES..).unwrap_or_default();
    if frame.len() > wire::HELLO_BYTES_MAX {
        return;
    }
    if let Ok(hello) = wire::hello(frame) {
        assert_eq!(wire::protocol_of(frame), Ok(hello.protocol));
        let mut out = Vec::new();
        wire::put_hello(&hello, &mut out).unwrap();
        assert_eq!(wire::hello(&out[HEAD_BYTES..]), Ok(hello));
    }
    if let Ok(answer) = wire::answer(frame) {
        let mut out = Vec::new();
        wire::put_answer(&answer, &mut out).unwrap();
        assert_eq!(wire::answer(&out[HEAD_BYTES..]), Ok(answer));
    }
}

fn check_control_frame(bytes: &[u8]) {
    if let Ok(message) = wire::message(bytes.get(HEAD_BYTES..).unwrap_or_default()) {
        let mut out = Vec::new();
        wire::put_message(&message, &mut out).unwrap();
        assert_eq!(wire::message(&out[HEAD_BYTES..]), Ok(message));
    }
}

fn check_serde<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    if let Ok(value) = rpc::from_bytes::<T>(bytes) {
        let canonical = rpc::to_bytes(&value);
        let again: T = rpc::from_bytes(&canonical).unwrap();
        assert_eq!(rpc::to_bytes(&again), canonical);
    }
}

fn check_strong(bytes: &[u8]) {
    if let Some(request) = strong::decode::<strong::Request>(bytes) {
        assert_eq!(strong::decode(&strong::encode(&request)), Some(request));
    }
    if let Some(answers) = strong::decode::<[strong::Answer; 5]>(bytes) {
        assert_eq!(strong::decode(&strong::encode(&answers)), Some(answers));
    }
}

/// Checks that decoding a replica response does not panic. There is no round-trip check, since only
/// a vnode can encode such a response.
fn check_replica_answer(bytes: &[u8]) {
    let (_, answer) = trace::signed(bytes);
    for keys in 0..4 {
        drop(replica::fetched(answer, keys));
        replica::fetched_tags(answer, keys).for_each(drop);
    }
    drop((replica::leaves(answer), replica::listed(answer)));
    drop(trace::untraced(answer));
}

/// The fuzzer's seed inputs: the golden test vectors of each message format.
pub fn seeds() -> Vec<Vec<u8>> {
    let of_format = |(format, (_, file, kind)): (u8, Format)| {
        let vectors = seeds::golden(file, kind).into_iter();
        vectors.map(move |vector| [vec![format], vector].concat())
    };
    (0..).zip(FORMATS).flat_map(of_format).collect()
}

#[test]
fn peer_message_fuzz_target_passes_on_valid_and_corrupted_seed_inputs() {
    seeds::exercise(&seeds(), check);
}
