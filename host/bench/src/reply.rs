//! A zero-copy parser for replies. It supports both RESP2 and RESP3, so that other servers can be
//! benchmarked too.
//!
//! The redis-protocol crate is not used here, because it allocates for every array, recurses
//! without a depth limit, and does not limit the length of lines or values.

/// One parsed reply, borrowed from the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply<'a> {
    /// A null reply.
    Nil,
    /// An integer.
    Int(i64),
    /// A simple string.
    Simple(&'a [u8]),
    /// A bulk or verbatim string.
    Bulk(&'a [u8]),
    /// An error, starting with its code.
    Error(&'a [u8]),
    /// An array. Contains its elements, still RESP-encoded.
    Array(&'a [u8]),
    /// Any other valid RESP value.
    Other,
}

/// The input is not valid RESP, and the connection cannot be resynchronized.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reply is not valid RESP")]
pub struct Malformed;

/// Maximum length of a line in bytes. `BULK_MAX` is the same limit for a bulk string. Both are far
/// above anything that a node sends.
const LINE_MAX: usize = 64 << 10;
const BULK_MAX: usize = 1 << 30;

/// Returns the first reply and its length in bytes, or `None` if it is incomplete.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Reply<'_>, usize)>, Malformed> {
    let Some(head) = head(bytes)? else {
        return Ok(None);
    };
    let rest = bytes.get(head.length..).ok_or(Malformed)?;
    Ok(frame(rest, head.members)?.map(|(inner, _)| {
        let reply = match head.reply {
            Reply::Array(_) => Reply::Array(rest.get(..inner).unwrap_or_default()),
            other => other,
        };
        (reply, head.length + inner)
    }))
}

/// Returns the length of the first `count` replies and whether they are free of errors at any
/// depth, or `None` if they are incomplete.
///
/// # Errors
/// Fails if the input is not RESP.
// Inlining lets the benchmark runner optimise the parser in a development build.
#[inline]
pub fn frame(bytes: &[u8], mut count: usize) -> Result<Option<(usize, bool)>, Malformed> {
    let (mut at, mut is_ok) = (0, true);
    // Parse nested elements without recursion, by counting how many elements remain.
    while count > 0 {
        let Some(next) = head(bytes.get(at..).ok_or(Malformed)?)? else {
            return Ok(None);
        };
        at += next.length;
        is_ok &= !matches!(next.reply, Reply::Error(_));
        count = (count - 1).saturating_add(next.members);
    }
    Ok(Some((at, is_ok)))
}

/// A scalar reply, or the header of an aggregate.
struct Head<'a> {
    reply: Reply<'a>,
    members: usize,
    length: usize,
}

#[inline]
fn head(bytes: &[u8]) -> Result<Option<Head<'_>>, Malformed> {
    let Some((kind, rest)) = bytes.split_first() else {
        return Ok(None);
    };
    let Some(end) = rest.iter().take(LINE_MAX).position(|byte| *byte == b'\r') else {
        return match rest.len() < LINE_MAX {
            true => Ok(None),
            false => Err(Malformed),
        };
    };
    let (line, after) = rest.split_at_checked(end).ok_or(Malformed)?;
    match after.get(1) {
        None => return Ok(None),
        Some(b'\n') => {}
        Some(_) => return Err(Malformed),
    }
    let length = end + 3;
    let whole = |reply| Head {
        reply,
        members: 0,
        length,
    };
    Ok(Some(match kind {
        b'+' => whole(Reply::Simple(line)),
        b'-' => whole(Reply::Error(line)),
        b':' => whole(Reply::Int(integer(line)?)),
        b'_' => whole(Reply::Nil),
        b'#' | b',' | b'(' => whole(Reply::Other),
        b'$' | b'=' => match integer(line)? {
            -1 => whole(Reply::Nil),
            size => return bulk(bytes, length, size),
        },
        b'*' | b'~' | b'%' => match integer(line)? {
            -1 => whole(Reply::Nil),
            count => {
                let count = usize::try_from(count).map_err(|_| Malformed)?;
                let (reply, members) = match kind {
                    b'*' => (Reply::Array(&[]), count),
                    b'%' => (Reply::Other, count.saturating_mul(2)),
                    _ => (Reply::Other, count),
                };
                Head {
                    reply,
                    members,
                    length,
                }
            }
        },
        _ => return Err(Malformed),
    }))
}

#[inline]
fn bulk(bytes: &[u8], at: usize, size: i64) -> Result<Option<Head<'_>>, Malformed> {
    let size = usize::try_from(size).ok().filter(|size| *size <= BULK_MAX);
    let end = at + size.ok_or(Malformed)?;
    let Some(tail) = bytes.get(end..end + 2) else {
        return Ok(None);
    };
    if tail != b"\r\n" {
        return Err(Malformed);
    }
    let reply = Reply::Bulk(bytes.get(at..end).ok_or(Malformed)?);
    Ok(Some(Head {
        reply,
        members: 0,
        length: end + 2,
    }))
}

#[inline]
fn integer(digits: &[u8]) -> Result<i64, Malformed> {
    let text = std::str::from_utf8(digits).map_err(|_| Malformed)?;
    text.parse().map_err(|_| Malformed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use vnode_protocol::resp::Protocol;
    use vnode_protocol::resp::value::Value;

    fn one(bytes: &[u8]) -> Reply<'_> {
        let (reply, length) = parse(bytes).unwrap().unwrap();
        assert_eq!(length, bytes.len());
        reply
    }

    #[test]
    fn every_resp_reply_type_is_parsed() {
        assert_eq!(one(b"+OK\r\n"), Reply::Simple(b"OK"));
        assert_eq!(one(b"-ERR no\r\n"), Reply::Error(b"ERR no"));
        assert_eq!(one(b":-7\r\n"), Reply::Int(-7));
        assert_eq!(one(b"$-1\r\n"), Reply::Nil);
        assert_eq!(one(b"_\r\n"), Reply::Nil);
        assert_eq!(one(b"*-1\r\n"), Reply::Nil);
        assert_eq!(one(b"$0\r\n\r\n"), Reply::Bulk(b""));
        assert_eq!(one(b"$4\r\na\r\nb\r\n"), Reply::Bulk(b"a\r\nb"));
        assert_eq!(one(b"*0\r\n"), Reply::Array(b""));
        assert_eq!(
            one(b"*2\r\n$1\r\n0\r\n*1\r\n:1\r\n"),
            Reply::Array(b"$1\r\n0\r\n*1\r\n:1\r\n")
        );
        assert_eq!(one(b"%1\r\n+a\r\n:1\r\n"), Reply::Other);
        assert_eq!(one(b"#t\r\n"), Reply::Other);
        assert_eq!(one(b"=5\r\ntxt:a\r\n"), Reply::Bulk(b"txt:a"));
    }

    #[test]
    fn malformed_resp_replies_are_rejected() {
        for bytes in [
            &b"hello\r\n"[..],
            b"+OK\rx",
            b"$3\r\nabcde",
            b"$-2\r\n",
            b":x\r\n",
            b"$99999999999\r\n",
            b"*-2\r\n",
        ] {
            assert_eq!(parse(bytes), Err(Malformed), "{bytes:?}");
        }
        assert_eq!(parse(&[b'+'; LINE_MAX + 1]), Err(Malformed));
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Nil),
            any::<bool>().prop_map(Value::Bool),
            any::<i64>().prop_map(Value::Int),
            "[a-z ]{0,9}".prop_map(Value::Simple),
            prop::collection::vec(any::<u8>(), 0..20).prop_map(Value::Bulk),
            "[a-z]{1,9}".prop_map(|text| Value::error("ERR", text)),
        ];
        leaf.prop_recursive(3, 20, 4, |inner| {
            let pair = (inner.clone(), inner.clone());
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
                prop::collection::vec(inner, 0..4).prop_map(Value::Set),
                prop::collection::vec(pair, 0..3).prop_map(Value::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn parser_returns_the_exact_reply_length_and_treats_truncated_input_as_incomplete(value in value(), resp3: bool, more in prop::collection::vec(any::<u8>(), 0..9)) {
            let mut bytes = Vec::new();
            value.encode(if resp3 { Protocol::Resp3 } else { Protocol::Resp2 }, &mut bytes);
            let length = bytes.len();
            bytes.extend(more);
            prop_assert_eq!(parse(&bytes).unwrap().map(|(_, length)| length), Some(length));
            for part in 0..length {
                prop_assert_eq!(parse(&bytes[..part]), Ok(None), "{} of {}", part, length);
            }
        }

        #[test]
        fn reply_parser_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..99)) {
            let _ = parse(&bytes);
        }
    }
}
