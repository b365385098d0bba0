//! One guest version's result for a command, and the differences between two such results.

mod example;
mod indexes;
mod pruning;
mod sensitive;
mod table_rows;

use std::collections::BTreeMap;

use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_replica::files::is_claim_key;
use vnode_replica::tables::TableKey;
use vnode_replica::tasks::{Action, Deferred};
use vnode_ring::rollout::guard::Distance;
use vnode_ring::rollout::shadow::{Difference, Side};
use vnode_ring::strong::encode;
use vnode_store::RowKey;
use vnode_wasm::{Answer, CoveragePage, Done, Lifetime, Lifetimes, VnodeState};

pub(crate) use self::example::Sample;
pub(crate) use self::sensitive::SensitiveCommands;
use crate::excerpt::{SHOWN_MAX, cut};
use crate::request::Request;

/// How much of a key or a stored value is searched for the difference to display.
const READ_MAX: usize = 4096;
/// The number of matching characters that are displayed before the first difference between two
/// texts.
const CONTEXT_SHOWN: usize = 10;

/// One RESP3 value, or an error's code and message.
type Reply = Result<Vec<u8>, (String, String)>;

/// One guest version's result for a command.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Outcome {
    /// The reply to the client.
    pub(crate) reply: Reply,
    /// Maps each written key to its resulting values. A deleted key has an empty list.
    pub(crate) effects: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    /// The lifetimes of the written values. Values that never expire are omitted.
    pub(crate) lifetimes: Lifetimes,
    /// The command's timers, messages and publications.
    pub(crate) deferred: Vec<Deferred>,
}

impl Outcome {
    /// An outcome that has only a reply, with no writes or effects.
    pub(crate) fn of_reply(reply: Reply) -> Outcome {
        Outcome {
            reply,
            effects: BTreeMap::new(),
            lifetimes: Lifetimes::new(),
            deferred: Vec::new(),
        }
    }

    /// The uncommitted outcome of a typed command. `None` if its writes cannot be read.
    pub(crate) fn of_pending(state: &VnodeState, reply: Reply) -> Option<Outcome> {
        if !state.interference.is_none() {
            return None;
        }
        if reply.is_err() {
            return Some(Outcome::of_reply(reply));
        }
        Some(Outcome {
            reply,
            effects: state.pending_writes().ok()?.into_iter().collect(),
            lifetimes: state.pending_lifetimes(),
            deferred: state.deferred(),
        })
    }

    /// The outcome of a command that ran through the typed interface and has just been committed or
    /// refused. `None` if the store rejected the command's writes, or they cannot be read.
    pub(crate) fn of_done(state: &VnodeState, done: &Done<CoveragePage>) -> Option<Outcome> {
        let (reply, commit) = match done {
            _ if !state.interference.is_none() => return None,
            Done::Ok(reply, commit) => (reply, commit),
            Done::Refused { code, message } => {
                return Some(Outcome::of_reply(Err((code.clone(), message.clone()))));
            }
            Done::Store(_) => return None,
        };
        let mut outcome = Outcome::of_reply(Ok(reply.items.clone()));
        outcome.deferred = state.deferred();
        if commit.is_some() {
            outcome.effects = state.left().ok()?.into_iter().collect();
            outcome.lifetimes = state.committed_lifetimes();
        }
        Some(outcome)
    }

    /// Converts a guest's answer from the batch interface to an `Outcome`. Values are converted to
    /// their stored form, because two guest versions may write different schemas and still store
    /// the same bytes. Returns `None` if a conversion fails.
    pub(crate) fn of_answer(
        vnode: &mut VnodeState,
        spec: &CommandSpec,
        request: &Request,
        answer: &Answer<'_>,
    ) -> Option<Outcome> {
        let mut outcome = Outcome::of_reply(Ok(Vec::new()));
        match answer {
            Answer::Deferred => {}
            Answer::Error { code, message } => {
                let text = String::from_utf8_lossy;
                outcome.reply = Err(vnode.secrets().refusal(&text(code), &text(message)));
            }
            Answer::Ok { effects, reply } => {
                outcome.reply = Ok(reply.to_vec());
                let words = request.words.len();
                for (effect, lifetime) in effects.with_lifetimes() {
                    let position = spec.key_positions(words).nth(effect.key);
                    let key = position.map_or(b"".as_slice(), |at| request.words.get(at));
                    let has_passed =
                        matches!(lifetime, Lifetime::Until(ms) if ms <= request.now_ms);
                    let value = effect.value.filter(|_| !has_passed);
                    let value = vnode.as_stored(key, value).ok()?;
                    match value.is_none() || lifetime == Lifetime::Unlimited {
                        true => outcome.lifetimes.remove(key),
                        false => outcome.lifetimes.insert(key.to_vec(), lifetime),
                    };
                    outcome
                        .effects
                        .insert(key.to_vec(), value.into_iter().collect());
                }
            }
        }
        Some(outcome)
    }

    /// Normalizes the outcome to match the typed interface. Drops deletions of absent keys, and
    /// replaces each `Lifetime::Unchanged` with the row's current deadline.
    pub(crate) fn on_rows_of(mut self, vnode: &mut VnodeState) -> Outcome {
        self.effects.retain(|key, values| {
            let hash = vnode.placement().hash_of(key);
            let there = vnode.read_committed(hash, key, &mut Vec::new());
            !values.is_empty() || there.unwrap_or(true)
        });
        self.lifetimes.retain(|key, lifetime| {
            if *lifetime == Lifetime::Unchanged {
                let hash = vnode.placement().hash_of(key);
                let deadline = vnode.deadline_of(RowKey { hash, key }).ok().flatten();
                *lifetime = deadline.map_or(Lifetime::Unlimited, Lifetime::Until);
            }
            *lifetime != Lifetime::Unlimited
        });
        self
    }

    /// Classifies how much `other` differs from this outcome, apart from the indexes that only one
    /// of them maintains.
    pub(crate) fn distance(&self, other: &Outcome) -> Distance {
        match self.common_parts(other) {
            Some([one, other]) => one.exact_distance(&other),
            None => self.exact_distance(other),
        }
    }

    /// Whether the outcomes write to tables, and their writes or effects are not identical.
    pub(crate) fn differs_in_tables(&self, other: &Outcome) -> bool {
        self.common_parts(other).is_some()
    }

    fn common_parts(&self, other: &Outcome) -> Option<[Outcome; 2]> {
        if self.effects == other.effects && self.deferred == other.deferred {
            return None;
        }
        indexes::common_parts([self, other])
    }

    /// Whether the command has queried an index that is not filled yet.
    pub(crate) fn lacks_index(&self) -> bool {
        matches!(&self.reply, Err((code, _)) if code == "INDEXING")
    }

    fn exact_distance(&self, other: &Outcome) -> Distance {
        if self.lifetimes != other.lifetimes {
            return Distance::Different;
        }
        let same_effects = self.effects == other.effects && self.deferred == other.deferred;
        if same_reply(&self.reply, &other.reply) && same_effects {
            return Distance::Same;
        }
        let replies = match (&self.reply, &other.reply) {
            (Ok(one), Ok(other)) => is_reordering(one, other),
            (one, other) => one == other,
        };
        let mut values = self.effects.values().zip(other.effects.values());
        let effects = self.effects.keys().eq(other.effects.keys())
            && values.all(|(one, other)| {
                one.len() == other.len() && is_reordering(&one.concat(), &other.concat())
            });
        let deferred = self.deferred.len() == other.deferred.len()
            && (self.deferred.iter().zip(&other.deferred)).all(|(one, other)| match (one, other) {
                (Deferred::Add(_, Action::Timer { .. }), _) => one == other,
                _ => is_reordering(&encode(one), &encode(other)),
            });
        match replies && effects && deferred {
            true => Distance::Reordered,
            false => Distance::Different,
        }
    }

    /// Lists the differences between this outcome of a command and the shadow's outcome. `key` is
    /// the command's first key.
    pub(crate) fn differences(
        &self,
        shadow: &Outcome,
        command: &str,
        key: &[u8],
    ) -> Vec<Difference> {
        match self.common_parts(shadow) {
            Some([one, other]) => one.exact_differences(&other, command, key),
            None => self.exact_differences(shadow, command, key),
        }
    }

    fn exact_differences(&self, shadow: &Outcome, command: &str, key: &[u8]) -> Vec<Difference> {
        let mut found = Vec::new();
        let key = shown(key);
        let mut differ = |what, [running, shadow]: [String; 2]| {
            found.push(Difference {
                command: command.to_owned(),
                key: key.clone(),
                what,
                running,
                shadow,
            });
        };
        if !same_reply(&self.reply, &shadow.reply) {
            differ(
                Side::Reply,
                excerpts(&reply_text(&self.reply), &reply_text(&shadow.reply)),
            );
        }
        let keys = self.effects.keys().chain(shadow.effects.keys());
        let keys = keys.filter(|key| self.effect(key) != shadow.effect(key));
        // Prefer to show a record, which is more informative than the index rows derived from it.
        if let Some(key) =
            keys.min_by_key(|key| TableKey::of(key).is_some_and(|row| !row.is_record()))
        {
            let of = |outcome: &Outcome| {
                let (values, lifetime) = outcome.effect(key);
                // The lifetime is printed before the value, so that truncating a long value does
                // not cut it off.
                lifetime_text(lifetime) + &effect_text(key, values)
            };
            let values = self.written(key).zip(shadow.written(key));
            let fields = values.and_then(|values| table_rows::describe(key, values.into()));
            differ(
                Side::Effects,
                fields.unwrap_or_else(|| excerpts(&of(self), &of(shadow))),
            );
        } else if self.deferred != shadow.deferred {
            let pairs = self.deferred.iter().zip(&shadow.deferred);
            let at = pairs.take_while(|(one, other)| one == other).count();
            let of = |outcome: &Outcome| {
                let deferred = outcome.deferred.get(at);
                deferred.map_or_else(|| "nothing more".into(), Deferred::to_string)
            };
            let requests = example::requests([self.deferred.get(at), shadow.deferred.get(at)]);
            differ(
                Side::Effects,
                requests.unwrap_or_else(|| excerpts(&of(self), &of(shadow))),
            );
        }
        found
    }

    fn written(&self, key: &[u8]) -> Option<&[u8]> {
        self.effects.get(key)?.first().map(Vec::as_slice)
    }

    fn effect(&self, key: &[u8]) -> (Option<&Vec<Vec<u8>>>, Option<Lifetime>) {
        (self.effects.get(key), self.lifetimes.get(key).copied())
    }
}

/// A command's first key; empty if it has none.
pub(crate) fn first_key<'a>(spec: &CommandSpec, request: &'a Request) -> &'a [u8] {
    let position = spec.key_positions(request.words.len()).next();
    position.map_or(&[], |at| request.words.get(at))
}

/// Whether both slices contain the same bytes, in any order.
fn is_reordering(one: &[u8], other: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0_usize; 256];
        for byte in bytes {
            if let Some(count) = counts.get_mut(usize::from(*byte)) {
                *count += 1;
            }
        }
        counts
    };
    one.len() == other.len() && counts(one) == counts(other)
}

/// Whether two replies are equivalent. The two interfaces may encode one value differently.
fn same_reply(one: &Reply, other: &Reply) -> bool {
    let value = |reply: &[u8]| Value::parse(reply, &ReplyLimits::default()).ok();
    match (one, other) {
        (Ok(one), Ok(other)) if one != other => {
            let (one, other) = (value(one), value(other));
            one.is_some() && one == other
        }
        (one, other) => one == other,
    }
}

fn reply_text(reply: &Reply) -> String {
    match reply {
        Ok(reply) => match Value::parse(reply, &ReplyLimits::default()) {
            Ok(value) => value.to_json().to_string(),
            Err(_) => "an invalid reply".into(),
        },
        Err((code, message)) => format!("{code} {message}"),
    }
}

fn effect_text(key: &[u8], values: Option<&Vec<Vec<u8>>>) -> String {
    // Claiming a file removes the row with its deadline, and deleting it stores such a row.
    if is_claim_key(key) {
        return match values.map(Vec::as_slice) {
            None => "no claim of a file".into(),
            Some([]) => "a claim of a file".into(),
            Some(_) => "the deletion of a file".into(),
        };
    }
    let key = TableKey::of(key).map_or_else(|| shown(key), |row| cut(&row.describe()));
    match values.map(Vec::as_slice) {
        None => format!("nothing to {key}"),
        Some([]) => format!("deletes {key}"),
        Some(values) => {
            let values: Vec<String> = values.iter().map(|value| escaped(value)).collect();
            format!("{key} = {}", values.join(", "))
        }
    }
}

fn lifetime_text(lifetime: Option<Lifetime>) -> String {
    match lifetime {
        Some(Lifetime::Until(deadline_ms)) => format!("with deadline {deadline_ms}: "),
        Some(Lifetime::Unchanged) => "with the expiry deadline unchanged: ".into(),
        Some(Lifetime::Unlimited) | None => String::new(),
    }
}

/// Escapes untrusted bytes for display, up to [`READ_MAX`] characters.
fn escaped(bytes: &[u8]) -> String {
    let escaped = bytes.escape_ascii().map(char::from);
    escaped.take(READ_MAX).collect()
}

/// Escapes untrusted bytes and truncates them to [`SHOWN_MAX`] characters.
fn shown(bytes: &[u8]) -> String {
    cut(&escaped(bytes))
}

/// The parts of two texts that show their first difference.
fn excerpts(one: &str, other: &str) -> [String; 2] {
    let from = excerpt_start(one, other);
    [cut_from(one, from), cut_from(other, from)]
}

/// The character offset at which the displayed excerpts of two texts start: shortly before their
/// first difference, or 0 if they differ near the start.
fn excerpt_start(one: &str, other: &str) -> usize {
    let same = one
        .chars()
        .zip(other.chars())
        .take_while(|(one, other)| one == other);
    let same = same.count();
    match same < SHOWN_MAX / 2 {
        true => 0,
        false => same - CONTEXT_SHOWN,
    }
}

/// Skips the first `from` characters of `text`, and truncates the rest for display.
fn cut_from(text: &str, from: usize) -> String {
    let rest: String = text.chars().skip(from).collect();
    match from {
        0 => cut(&rest),
        _ => format!("…{}", cut(&rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(bytes: &str) -> Reply {
        Ok(bytes.as_bytes().to_vec())
    }

    #[test]
    fn guest_replies_are_compared_by_value_not_by_encoding() {
        assert!(same_reply(&reply(":5\r\n"), &reply(":5\r\n")));
        assert!(same_reply(&reply(",5\r\n"), &reply(",5.0\r\n")));
        assert!(!same_reply(&reply(":5\r\n"), &reply(":6\r\n")));
        assert!(!same_reply(&reply("no reply"), &reply("none either")));
        let refused = |message: &str| Err(("ERR".to_owned(), message.to_owned()));
        assert!(same_reply(&refused("no"), &refused("no")));
        assert!(!same_reply(&refused("no"), &refused("never")));
        assert!(!same_reply(&refused("no"), &reply(":5\r\n")));
    }

    #[test]
    fn outcome_comparison_distinguishes_a_reordered_value_from_a_changed_value() {
        let writing = |value: &str| Outcome {
            effects: BTreeMap::from([(b"k".to_vec(), vec![value.as_bytes().to_vec()])]),
            ..Outcome::of_reply(reply("+OK\r\n"))
        };
        let distance = |value| writing("a=1,b=2").distance(&writing(value));
        assert_eq!(distance("a=1,b=2"), Distance::Same);
        assert_eq!(distance("b=2,a=1"), Distance::Reordered);
        assert_eq!(distance("b=3,a=1"), Distance::Different);
        let mut expiring = writing("a");
        expiring.lifetimes.insert(b"k".to_vec(), Lifetime::Until(5));
        assert_eq!(writing("a").distance(&expiring), Distance::Different);
        let found = writing("a").differences(&expiring, "SET", b"k");
        assert_eq!(found[0].shadow, "with deadline 5: k = a");
    }

    #[test]
    fn guest_bytes_are_escaped_and_truncated_for_display() {
        assert_eq!(shown(b"k\n\xff"), "k\\n\\xff");
        let long = "x".repeat(1000);
        assert_eq!(shown(long.as_bytes()).chars().count(), SHOWN_MAX + 1);
        let value = format!("${}\r\n{long}\r\n", long.len());
        let text = reply_text(&reply(&value));
        let text = cut_from(&text, 0);
        assert!(text.starts_with("\"xxx") && text.ends_with('…'), "{text}");
        assert_eq!(reply_text(&reply("_\r\n")), "null");
    }

    #[test]
    fn excerpts_of_two_long_texts_start_near_their_first_difference() {
        let shown = |one: &str, other: &str| {
            let from = excerpt_start(one, other);
            (cut_from(one, from), cut_from(other, from))
        };
        assert_eq!(shown("left", "right"), ("left".into(), "right".into()));
        let (zeros, long) = ("0".repeat(500), "x".repeat(500));
        let (one, other) = shown(&format!("{zeros}1{long}"), &format!("{zeros}2"));
        assert_eq!(other, "…00000000002");
        assert!(
            one.starts_with("…00000000001x") && one.ends_with("x…"),
            "{one}"
        );
    }

    #[test]
    fn a_difference_at_the_end_of_a_long_reply_is_shown_as_json() {
        let ending_in = |last: &str| {
            let posts = "+a post\r\n".repeat(1000);
            Outcome::of_reply(reply(&format!("*1001\r\n{posts}+{last}\r\n")))
        };
        let found = ending_in("new").differences(&ending_in("old"), "LIST", b"k");
        assert_eq!(found[0].running, r#"…"a post","new"]"#);
        assert_eq!(found[0].shadow, r#"…"a post","old"]"#);
    }

    #[test]
    fn write_summary_distinguishes_written_deleted_and_untouched_keys() {
        let values = [b"1".to_vec(), b"2".to_vec()];
        assert_eq!(effect_text(b"k", Some(&values.to_vec())), "k = 1, 2");
        assert_eq!(effect_text(b"k", Some(&Vec::new())), "deletes k");
        assert_eq!(effect_text(b"k", None), "nothing to k");
    }
}
