use proptest::prelude::*;
use rand::SeedableRng;

use super::refutations::REFUTE_INTERVAL;
use super::*;
use crate::hello::Me;

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

fn detector(me: &str) -> Detector {
    let (peers, _) = Peers::new(
        Arc::new(Me::new(name(me), None, None)),
        SmallRng::seed_from_u64(1),
    );
    let identity = Identity {
        node: name(me),
        incarnation: 1,
    };
    let foca = Foca::new(identity, config(), SmallRng::seed_from_u64(2), PacketCodec);
    let damping = Damping::default();
    let runtime = FocaRuntime {
        peers,
        damping,
        refutations: Refutations::default(),
        broken: BTreeMap::new(),
        timers: BTreeMap::new(),
        last_timer_id: 0,
        changed: false,
    };
    let (show, _) = watch::channel(Sight {
        up: BTreeSet::new(),
        since: BTreeMap::new(),
    });
    Detector {
        foca,
        runtime,
        show,
    }
}

/// Records the packets that a node sends.
#[derive(Default)]
struct Sent(Vec<Vec<u8>>);

impl foca::Runtime<Identity> for &mut Sent {
    fn notify(&mut self, _: Notification<'_, Identity>) {}
    fn send_to(&mut self, _: Identity, data: &[u8]) {
        self.0.push(data.to_vec());
    }
    fn submit_after(&mut self, _: Timer<Identity>, _: Duration) {}
}

/// Packets that node b sends to node a, with updates about node c.
fn packets() -> Vec<Vec<u8>> {
    let mut b = detector("b");
    let mut sent = Sent::default();
    let others = ["a", "c"].map(|node| {
        Member::alive(Identity {
            node: name(node),
            incarnation: 1,
        })
    });
    b.foca
        .apply_many(others.into_iter(), true, &mut sent)
        .unwrap();
    b.foca
        .announce(
            Identity {
                node: name("a"),
                incarnation: 0,
            },
            &mut sent,
        )
        .unwrap();
    for _ in 0..8 {
        b.foca.gossip(&mut sent).unwrap();
    }
    sent.0
}

proptest! {
    #[test]
    fn corrupted_swim_packets_do_not_panic_the_failure_detector(
        which in any::<prop::sample::Index>(),
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        length in any::<prop::sample::Index>(),
    ) {
        let packets = packets();
        let mut packet = packets[which.index(packets.len())].clone();
        for (at, byte) in changes {
            let at = at.index(packet.len());
            packet[at] = byte;
        }
        let mut a = detector("a");
        for length in [packet.len(), length.index(packet.len())] {
            let _ = a.foca.handle_data(&packet[..length], &mut a.runtime);
        }
    }
}

#[test]
fn swim_packet_has_room_for_64_members_with_maximum_length_names() {
    let mut packet = Vec::new();
    for number in 0..64 {
        let node = name(&format!("{number:0>width$}", width = NodeName::CHARS_MAX));
        let member = Member::new(
            Identity {
                node,
                incarnation: u64::MAX,
            },
            u16::MAX,
            State::Suspect,
        );
        foca::Codec::encode_member(&mut PacketCodec, &member, &mut packet).unwrap();
    }
    assert!(packet.len() + 1024 < LIVENESS_BYTES_MAX, "{}", packet.len());
}

/// Builds a packet from node `from` to the identity `dst`.
fn packet(from: &str, dst: &Identity, message: foca::Message<Identity>) -> Vec<u8> {
    let src = Identity {
        node: name(from),
        incarnation: 1,
    };
    let header = foca::Header {
        src,
        src_incarnation: 0,
        dst: dst.clone(),
        message,
    };
    let mut packet = Vec::new();
    foca::Codec::encode_header(&mut PacketCodec, &header, &mut packet).unwrap();
    packet
}

/// Delivers a packet in which node `b` declares node `a` down, and runs the due timers of `a`.
/// Returns whether `a` refuted the claim.
fn refutes_down_verdict(a: &mut Detector) -> bool {
    let before = a.foca.identity().clone();
    a.take(&packet("b", &before, foca::Message::TurnUndead));
    while let Some(due) = a.runtime.take_due(Instant::now()) {
        a.act(due);
    }
    *a.foca.identity() != before
}

#[test]
fn swim_refutations_are_rate_limited_when_a_node_is_repeatedly_declared_down() {
    let (mut a, start) = (detector("a"), Instant::now());
    let mut refutations = 0;
    while start.elapsed() < REFUTE_INTERVAL * 4 {
        refutations += u32::from(refutes_down_verdict(&mut a));
    }
    // Allow a range of counts, because the rate limit may have delayed the last refutation.
    assert!((2..=5).contains(&refutations), "{refutations}");
    assert!(a.runtime.timers.len() < 32, "{}", a.runtime.timers.len());
}

#[test]
fn swim_packets_are_ignored_while_the_nodes_refutation_is_delayed() {
    let mut a = detector("a");
    assert!(
        refutes_down_verdict(&mut a),
        "the first refutation is immediate"
    );
    assert!(
        !refutes_down_verdict(&mut a),
        "the second refutation is delayed"
    );
    let handles_packet = |a: &mut Detector| {
        let me = a.foca.identity().clone();
        a.take(&packet("c", &me, foca::Message::Announce));
        a.member(&name("c")).is_some()
    };
    assert!(!handles_packet(&mut a));
    a.refute();
    assert!(handles_packet(&mut a));
}
