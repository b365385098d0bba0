//! Dots and causal contexts: which writes a reader or a replica has seen.
//!
//! Defines how contexts are compared, and the opaque token that encodes a context for clients. Each
//! vnode assigns its own dots. The parent module defines the stored values.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

use super::ObjectError;
use super::codec::{self, Reader};

/// The maximum number of actors in a causal context that comes from a client or is about to be
/// written.
pub const CONTEXT_ACTORS_MAX: usize = 1024;

/// The format number of a token that holds only a causal context.
const TOKEN_FORMAT: u8 = 1;
/// Token format that holds a context and the dot of the client's own last write.
const TOKEN_FORMAT_OWN: u8 = 2;
const TOKEN_CHECKSUM_BYTES: usize = 4;

/// The id under which one incarnation of a vnode creates dots.
///
/// A vnode that lost its store, or was restored from a backup, must take a new random actor.
/// Otherwise it would reuse dots that other replicas have already seen (riak_kv issue 679).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Actor(pub u64);

/// The id of one write: an actor and its sequence number, counted from 1 across the whole vnode.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Dot {
    /// The actor id of the vnode that coordinated the write.
    pub actor: Actor,
    /// The write's sequence number, counted per actor. Numbers are never reused, but may have gaps.
    pub seq: u64,
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}:{}", self.actor.0, self.seq)
    }
}

/// A causal context: a set of seen writes, stored as the highest sequence number of each actor.
///
/// A context covers a dot when it holds the dot's actor at that sequence number or above.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The highest sequence number of each actor, sorted by actor and without duplicates.
    entries: Vec<(Actor, u64)>,
}

impl Context {
    /// Whether the write named by `dot` has been seen.
    #[must_use]
    pub fn covers(&self, dot: Dot) -> bool {
        self.seq(dot.actor).is_some_and(|seq| seq >= dot.seq)
    }

    /// The highest sequence number seen from `actor`, if any.
    ///
    /// If this exceeds a vnode's own counter, the vnode has lost writes and needs a new actor.
    #[must_use]
    pub fn seq(&self, actor: Actor) -> Option<u64> {
        let at = self.entries.binary_search_by_key(&actor, |entry| entry.0);
        at.ok()
            .and_then(|at| self.entries.get(at))
            .map(|entry| entry.1)
    }

    /// Marks the write `dot` as seen. The context then also covers all earlier writes of the same
    /// actor.
    pub fn insert(&mut self, dot: Dot) {
        match self
            .entries
            .binary_search_by_key(&dot.actor, |entry| entry.0)
        {
            Ok(at) => {
                if let Some((_, seq)) = self.entries.get_mut(at) {
                    *seq = dot.seq.max(*seq);
                }
            }
            Err(at) => self.entries.insert(at, (dot.actor, dot.seq)),
        }
    }

    /// Adds everything `other` has seen: the pointwise maximum.
    pub fn join(&mut self, other: &Context) {
        for &(actor, seq) in &other.entries {
            self.insert(Dot { actor, seq });
        }
    }

    /// Whether this context covers every write that `other` covers.
    #[must_use]
    pub fn descends(&self, other: &Context) -> bool {
        let mut dots = other.dots();
        dots.all(|dot| self.covers(dot))
    }

    /// Whether the context covers no writes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The number of actors in the context.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The latest dot of each actor, ascending by actor.
    pub fn dots(&self) -> impl ExactSizeIterator<Item = Dot> {
        self.entries.iter().map(|&(actor, seq)| Dot { actor, seq })
    }

    /// Appends the entry count and the entries, in the object encoding.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        codec::put_count(out, self.entries.len());
        for dot in self.dots() {
            codec::put_dot(out, dot);
        }
    }

    /// Appends a decoded entry; fails unless its actor sorts after all others.
    pub(super) fn push_ascending(&mut self, dot: Dot) -> Result<(), ObjectError> {
        if self.entries.last().is_some_and(|last| last.0 >= dot.actor) {
            return Err(ObjectError::ContextOrder { actor: dot.actor });
        }
        self.entries.push((dot.actor, dot.seq));
        Ok(())
    }
}

/// The versions of a key that a client has seen, which it passes back with its next write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientContext {
    /// The context that the client has read.
    pub context: Context,
    /// The dot of the client's own last write. It is set only if that write has siblings that the
    /// client has not seen, because adding the dot to `context` would then cover those siblings
    /// too.
    pub own: Option<Dot>,
}

impl ClientContext {
    /// Encodes the context as an opaque token that is valid only for `key`. Dots are counted across
    /// a whole vnode, so one key's context would wrongly cover unseen values of another key.
    ///
    /// The bytes begin with a format number and end with a checksum. The checksum catches mistakes,
    /// it does not authenticate.
    #[must_use]
    pub fn to_token(&self, key: &[u8]) -> Vec<u8> {
        let mut token = vec![match self.own {
            None => TOKEN_FORMAT,
            Some(_) => TOKEN_FORMAT_OWN,
        }];
        self.context.encode(&mut token);
        if let Some(own) = self.own {
            codec::put_dot(&mut token, own);
        }
        let checksum = token_checksum(&token, key);
        token.extend_from_slice(&checksum);
        token
    }

    /// Decodes a token made by [`ClientContext::to_token`].
    ///
    /// This function does not limit the number of actors, because a valid token has as many actors
    /// as its object. [`Object::put`](super::Object::put) enforces the limit.
    ///
    /// # Errors
    /// Fails if the token is damaged, belongs to another key or has an unknown format. The client
    /// should then read the key again for a new token.
    pub fn from_token(token: &[u8], key: &[u8]) -> Result<ClientContext, ObjectError> {
        let body_bytes = token.len().saturating_sub(TOKEN_CHECKSUM_BYTES);
        let (body, checksum) = token.split_at(body_bytes);
        if checksum != token_checksum(body, key) {
            return Err(ObjectError::TokenChecksum);
        }
        let mut reader = Reader::new(body);
        let has_own = body.first() == Some(&TOKEN_FORMAT_OWN);
        let format = if has_own {
            TOKEN_FORMAT_OWN
        } else {
            TOKEN_FORMAT
        };
        reader.format("context token", format)?;
        let count = reader.count("context token")?;
        let mut context = Context::default();
        for _ in 0..count {
            context.push_ascending(reader.dot("context token")?)?;
        }
        let own = has_own.then(|| reader.dot("context token")).transpose()?;
        reader.finish("context token")?;
        Ok(ClientContext { context, own })
    }
}

impl From<Context> for ClientContext {
    fn from(context: Context) -> ClientContext {
        ClientContext { context, own: None }
    }
}

impl FromIterator<Dot> for Context {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Context {
        let mut context = Context::default();
        for dot in dots {
            context.insert(dot);
        }
        context
    }
}

/// Computes a token's checksum: the first bytes of the SHA-1 hash of `body` followed by `key`.
fn token_checksum(body: &[u8], key: &[u8]) -> [u8; TOKEN_CHECKSUM_BYTES] {
    let sha1 = Sha1::new().chain_update(body).chain_update(key);
    let [a, b, c, d, ..]: [u8; 20] = sha1.finalize().into();
    [a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(actor: u64, seq: u64) -> Dot {
        Dot {
            actor: Actor(actor),
            seq,
        }
    }

    fn context(dots: &[(u64, u64)]) -> Context {
        dots.iter().map(|&(actor, seq)| dot(actor, seq)).collect()
    }

    #[test]
    fn causal_context_covers_its_dots_and_earlier_dots_of_the_same_actors() {
        let context = context(&[(7, 3), (2, 9)]);
        let table = [
            (dot(2, 9), true),
            (dot(2, 10), false),
            (dot(7, 1), true),
            (dot(7, 4), false),
            (dot(5, 0), false),
        ];
        for (dot, covered) in table {
            assert_eq!(context.covers(dot), covered, "{dot}");
        }
        assert!(!Context::default().covers(dot(0, 0)));
    }

    #[test]
    fn joining_causal_contexts_takes_the_pointwise_maximum() {
        let mut joined = context(&[(1, 5), (3, 1)]);
        joined.join(&context(&[(1, 2), (2, 4), (3, 8)]));
        assert_eq!(joined, context(&[(1, 5), (2, 4), (3, 8)]));
        assert!(joined.descends(&context(&[(3, 8)])));
        assert!(!joined.descends(&context(&[(4, 1)])));
    }

    #[test]
    fn context_token_decodes_only_with_the_key_it_was_issued_for() {
        for context in [
            Context::default(),
            context(&[(1, 1)]),
            context(&[(u64::MAX, u64::MAX), (0, 250), (4, 70_000)]),
        ] {
            for own in [None, Some(dot(1, 300)), Some(dot(u64::MAX, u64::MAX))] {
                let context = context.clone();
                let seen = ClientContext { context, own };
                let token = seen.to_token(b"k");
                assert_eq!(ClientContext::from_token(&token, b"k").unwrap(), seen);
                assert!(ClientContext::from_token(&token, b"l").is_err());
            }
        }
    }

    #[test]
    fn corrupt_context_tokens_are_rejected() {
        let seen = ClientContext {
            context: context(&[(1, 5), (3, 1)]),
            own: Some(dot(3, 9)),
        };
        let token = seen.to_token(b"k");
        for at in 0..token.len() {
            let mut damaged = token.clone();
            damaged[at] ^= 0x10;
            assert!(
                ClientContext::from_token(&damaged, b"k").is_err(),
                "byte {at} flipped"
            );
            assert!(
                ClientContext::from_token(&token[..at], b"k").is_err(),
                "cut to {at} bytes"
            );
        }
        let mut longer = token;
        longer.push(0);
        assert!(ClientContext::from_token(&longer, b"k").is_err());
    }

    #[test]
    fn context_token_with_a_valid_checksum_but_invalid_content_is_rejected() {
        let sealed = |body: &[u8]| {
            let mut token = body.to_vec();
            token.extend_from_slice(&token_checksum(body, b"k"));
            ClientContext::from_token(&token, b"k")
        };
        assert!(matches!(
            sealed(&[9, 0]),
            Err(ObjectError::UnknownFormat { found: 9, .. })
        ));
        assert!(matches!(
            sealed(&[1, 2, 5, 1, 5, 2]),
            Err(ObjectError::ContextOrder { actor: Actor(5) })
        ));
        assert!(matches!(
            sealed(&[1, 0, 0]),
            Err(ObjectError::TrailingBytes { count: 1, .. })
        ));
    }
}
