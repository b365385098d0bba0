//! The batch and typed interfaces give the same replies and store the same rows for any sequence of
//! store calls.

use guest_sdk::prelude::*;
use guest_sdk::testing::{Door, TestVnode};

/// A vnode that runs short programs of store calls on its keys, to exercise every store path.
#[derive(Default)]
struct Machine;

impl Vnode for Machine {
    const NAME: &'static str = "machine";
    const MERGE: Merge = Merge::Siblings;
    const COMMANDS: &'static [CommandSpec] = &[
        read("LOOK")
            .arity(-3)
            .keys(2, -1, 1)
            .syntax("program key [key ...]"),
        write("RUN")
            .arity(-3)
            .keys(2, -1, 1)
            .syntax("program key [key ...]"),
    ];

    /// Interprets argument 1 as a program. Each letter selects a store function, which is called on
    /// the command's next key. The reply lists the results.
    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let mut keys = command.keys().cycle();
        let mut replies = Vec::new();
        for step in command.bytes(1)? {
            let key = keys.next().ok_or("no key")?;
            replies.push(match step {
                b'g' => store::get(key)?.into(),
                b'p' => store::put(
                    key,
                    format!("{}-{}", replies.len(), command.context().now_ms),
                )
                .map(|()| Reply::ok())?,
                b'd' => Reply::Bool(store::delete(key)?),
                b'o' => Reply::count(store::get_object(key)?.values.len()),
                // Leave the causal context out of the reply. It counts writes, so it differs
                // between the interfaces: the batch interface coalesces writes to one key.
                b'v' => store::put_object(key, "sibling", "").map(|_| Reply::ok())?,
                b's' => Reply::array(
                    store::scan(None, 2, Projection::Rows)?
                        .rows
                        .into_iter()
                        .map(|row| row.key),
                ),
                b'c' => Reply::text(store::count()?.to_string()),
                b'x' => store::get([key, b"x"].concat())?.into(),
                b't' => {
                    let twin = match key.starts_with(b"{") {
                        true => [key, b":twin"].concat(),
                        false => [b"{", key, b"}:twin"].concat(),
                    };
                    store::put(twin, "twin").map(|()| Reply::ok())?
                }
                // This command ignores the error from `count`. The batch interface must still hand
                // the command over to the typed interface.
                b'i' => Reply::Bool(store::count().is_ok()),
                b'e' => return Err(Error::new("WRONGTYPE", "told to fail")),
                _ => return command.unknown(),
            });
        }
        Ok(Reply::Array(replies))
    }
}

/// A small deterministic random number generator.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let [high, ..] = self.0.to_be_bytes();
        usize::from(high) % sides
    }
}

#[test]
fn batch_and_typed_interfaces_behave_identically() {
    for seed in 0..300 {
        let mut dice = Dice(seed);
        let mut batch = TestVnode::<Machine>::new().through(Door::Batch);
        let mut typed = TestVnode::<Machine>::new().through(Door::Typed);
        for time in 0..40 {
            // Prefer steps that the batch interface supports. Otherwise nearly every command would
            // fall back to the typed interface, and the batch interface would go untested.
            let steps = if dice.roll(3) == 0 {
                &b"gpdovscxtie"[..]
            } else {
                b"ggppd"
            };
            let program: Vec<u8> = (0..=dice.roll(6))
                .map(|_| steps[dice.roll(steps.len())])
                .collect();
            let mut words = vec![
                if dice.roll(4) == 0 {
                    b"LOOK".to_vec()
                } else {
                    b"run".to_vec()
                },
                program,
            ];
            for _ in 0..=dice.roll(3) {
                // All keys of a command must share one tag.
                words.push([b"{t}", &[b'a' + u8::try_from(dice.roll(4)).unwrap()][..]].concat());
            }
            for vnode in [&mut batch, &mut typed] {
                vnode.set_now(time);
            }
            let line = words.join(&b' ').escape_ascii().to_string();
            assert_eq!(
                batch.call(&words[..]),
                typed.call(&words[..]),
                "seed {seed}: {line}"
            );
            assert_eq!(batch.rows(), typed.rows(), "seed {seed}: {line}");
        }
    }
}

#[test]
fn failed_command_writes_nothing() {
    for door in [Door::Batch, Door::Typed] {
        let mut vnode = TestVnode::<Machine>::new().through(door);
        vnode.call("RUN p a").unwrap();
        let before = vnode.rows();
        let error = vnode.call("RUN pdpe {t}a {t}b").unwrap_err();
        assert_eq!(error, Error::new("WRONGTYPE", "told to fail"));
        assert_eq!(vnode.rows(), before);
    }
}

#[test]
fn a_command_sees_its_own_writes() {
    let mut vnode = TestVnode::<Machine>::new();
    vnode.set_now(7);
    let reply = vnode.call("RUN gpgdgd a").unwrap();
    let expected = [
        Reply::nil(),
        Reply::ok(),
        Reply::bulk("1-7"),
        true.into(),
        Reply::nil(),
        false.into(),
    ];
    assert_eq!(reply, Reply::array(expected));
    assert_eq!(vnode.value("a"), None);
}

#[test]
fn key_given_twice_in_one_command_refers_to_the_same_row() {
    for door in [Door::Batch, Door::Typed] {
        let mut vnode = TestVnode::<Machine>::new().through(door);
        assert_eq!(vnode.call("RUN pgdd a a"), vnode.call("RUN pgdd b b"));
        assert!(vnode.rows().is_empty());
    }
}

#[test]
fn writes_from_a_read_command_or_to_a_key_with_another_tag_are_rejected() {
    let mut vnode = TestVnode::<Machine>::new();
    vnode.call("RUN t a").unwrap();
    assert_eq!(vnode.value("{a}:twin"), Some(b"twin".to_vec()));
    let refused = vnode.call("LOOK p a").unwrap_err();
    assert!(
        refused.message().contains("declared read-only"),
        "{refused}"
    );
    vnode.call(["RUN", "v", "k"]).unwrap();
    let far = vnode.call(["RUN", "t", "}"]).unwrap_err();
    assert!(far.message().contains("belongs to another tag"), "{far}");
}
