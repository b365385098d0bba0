use vnode_ring::FIRST_SCHEMA;

use super::*;

/// A key to which all write by way of one vnode.
#[derive(Default)]
struct Key {
    object: Object,
    writes: u64,
}

impl Key {
    /// Writes a value, or deletes, and returns what the writer has seen then.
    fn put(&mut self, value: Option<&str>, seen: &ClientContext) -> ClientContext {
        self.writes += 1;
        let dot = Dot {
            actor: Actor(1),
            seq: self.writes,
        };
        let value = value.map(|value| value.as_bytes().to_vec());
        if let Some(own) = seen.own {
            self.object.supersede(own);
        }
        let written = self
            .object
            .put(&seen.context, dot, Hlc(self.writes), (FIRST_SCHEMA, value));
        written.unwrap();
        seen_now(&self.object, &seen.context, dot)
    }

    fn values(&self) -> Vec<&[u8]> {
        self.object.live().collect()
    }
}

#[test]
fn a_writers_next_write_replaces_its_last_one_and_loses_no_other() {
    let nothing = ClientContext::default();
    let mut key = Key::default();
    key.put(None, &nothing);
    let first = key.put(Some("first"), &nothing);
    let second = key.put(Some("second"), &first);
    assert_eq!(key.values(), [b"second"], "the deletion is no value");
    key.put(Some("unseen"), &nothing);
    let third = key.put(Some("third"), &second);
    assert_eq!(key.values(), [&b"third"[..], b"unseen"]);
    let fourth = key.put(Some("fourth"), &third);
    assert_eq!(key.values(), [&b"fourth"[..], b"unseen"]);
    key.put(Some("fifth"), &fourth);
    assert_eq!(key.values(), [&b"fifth"[..], b"unseen"]);
}

#[test]
fn stamps_do_not_follow_a_clock_that_has_leapt() {
    let now = 1_000_000;
    let mut clock = Hlc::default();
    let there = tick(&mut clock, None, now + 2 * AHEAD_MAX_MS);
    let replaced = tick(&mut clock, Some(there), now);
    assert!(replaced > there, "a write is later than what it has seen");
    let other = tick(&mut clock, None, now);
    assert_eq!(other.millis(), now);
    assert!(tick(&mut clock, None, now - 1000) > other, "a small step");
}
