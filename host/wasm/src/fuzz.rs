//! The fuzz target `answers`: what a guest returns from `handle-batch`.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets may panic, because a panic is how they report a bug"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use vnode_protocol::resp::wire::{self, ReplyLimits};
use vnode_protocol::resp::write;

use crate::{Answer, Effect, Lifetime, answers, sanitize_refusal};

/// Parses the input as a one-byte command count followed by the commands' answers. Each answer has
/// only one encoding, so any input that parses must re-encode to the same bytes.
pub fn check(input: &[u8]) {
    let Some((&commands, bytes)) = input.split_first() else {
        return;
    };
    let commands = usize::from(commands);
    let Ok(found) = answers(bytes, commands) else {
        return;
    };
    assert_eq!(found.len(), commands);
    assert!(answers(bytes, commands + 1).is_err());
    let mut again = Vec::new();
    for answer in found {
        match answer {
            Answer::Ok { effects, reply } => {
                let effects: Vec<_> = effects.with_lifetimes().collect();
                put_ok(&mut again, &effects, reply);
            }
            Answer::Error { code, message } => {
                check_refusal(code, message);
                put_error(&mut again, code, message);
            }
            Answer::Deferred => again.push(2),
        }
    }
    assert_eq!(again, bytes);
}

/// Checks that any refusal by a guest reaches the client as exactly one well-formed error.
fn check_refusal(code: &[u8], message: &[u8]) {
    let [code, message] = [code, message].map(String::from_utf8_lossy);
    let (code, message) = sanitize_refusal(&code, &message);
    let mut reply = Vec::new();
    write::error(&mut reply, &code, &message);
    wire::check(&reply, &ReplyLimits::default()).unwrap();
}

fn put_ok(out: &mut Vec<u8>, effects: &[(Effect<'_>, Lifetime)], reply: &[u8]) {
    out.push(0);
    out.extend(u16::try_from(effects.len()).unwrap().to_le_bytes());
    for (Effect { key, value }, lifetime) in effects {
        out.extend(u16::try_from(*key).unwrap().to_le_bytes());
        let Some(value) = value else {
            out.push(0);
            continue;
        };
        match lifetime {
            Lifetime::Unlimited => out.push(1),
            Lifetime::Until(deadline) => out.extend([2].into_iter().chain(deadline.to_le_bytes())),
            Lifetime::Unchanged => out.push(3),
        }
        put_counted(out, value);
    }
    put_counted(out, reply);
}

fn put_error(out: &mut Vec<u8>, code: &[u8], message: &[u8]) {
    out.push(1);
    put_counted(out, code);
    put_counted(out, message);
}

fn put_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend(u32::try_from(bytes.len()).unwrap().to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Fuzz seeds: each kind of answer on its own, and all kinds together.
pub fn seeds() -> Vec<Vec<u8>> {
    let (mut ok, mut error) = (Vec::new(), Vec::new());
    let effect = |key, value: Option<&'static str>| {
        let value = value.map(str::as_bytes);
        Effect { key, value }
    };
    let effects = [
        (effect(0, None), Lifetime::Unlimited),
        (effect(1, Some("a")), Lifetime::Unlimited),
        (effect(2, Some("b")), Lifetime::Until(1000)),
        (effect(3, Some("")), Lifetime::Unchanged),
    ];
    put_ok(&mut ok, &effects, b"+OK\r\n");
    put_error(&mut error, b"WRONGTYPE", b"two\r\nlines");
    let each = [ok, error, vec![2]];
    let together = [vec![3], each.concat()].concat();
    let alone = each.map(|answer| [vec![1], answer].concat());
    alone.into_iter().chain([together]).collect()
}

#[test]
fn batch_answer_fuzz_target_passes_on_intact_and_corrupted_seed_inputs() {
    seeds::exercise(&seeds(), check);
}
