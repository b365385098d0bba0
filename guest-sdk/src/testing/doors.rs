//! The host's side of the batch and typed interfaces: encodes frames, and decodes answers and
//! replies.

use crate::bindings::vnode::host::types::{self, Node};
use crate::resp::reader::{Reader, format, pairs};
use crate::spec::CommandSpec;
use crate::store::Lifetime;
use crate::{Error, Reply, Result, Vnode};

/// The position of a declared key, and its new value or `None` for a delete.
type Effect = (usize, Option<(Vec<u8>, Lifetime)>);

/// The guest's result for one command of a batch call.
#[derive(Debug, PartialEq)]
pub(super) enum Answer {
    /// The command succeeded, with these writes and this reply.
    Done { effects: Vec<Effect>, reply: Reply },
    /// The command must run again through the typed interface.
    Deferred,
}

/// Encodes `command` as input for the batch interface. `value` looks up a key's stored value.
pub(super) fn frame<T: Vnode>(
    command: &types::Command,
    spec: &CommandSpec,
    value: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> Vec<u8> {
    let position = T::COMMANDS.iter().position(|other| other.name == spec.name);
    let context = &command.context;
    let mut frame = Vec::new();
    for number in [context.now_ms, context.seed, context.request_id] {
        frame.extend(number.to_le_bytes());
    }
    frame.extend(short(context.partition as usize));
    frame.push(u8::from(context.replica == types::ReplicaKind::Fallback));
    frame.extend(short(position.unwrap_or(usize::MAX)));
    frame.extend(short(command.args.len()));
    for arg in &command.args {
        bytes(arg, &mut frame);
    }
    let positions = spec.key_positions(command.args.len() + 1);
    let keys: Vec<_> = positions
        .filter_map(|position| command.args.get(position - 1))
        .collect();
    frame.extend(short(keys.len()));
    for key in keys {
        if spec.blind {
            frame.push(2);
            continue;
        }
        match value(key) {
            None => frame.push(0),
            Some(value) => {
                frame.push(1);
                bytes(&value, &mut frame);
            }
        }
    }
    frame
}

/// Decodes the output of a batch call, which must contain the result of exactly one command.
pub(super) fn answer(answers: &[u8]) -> Result<Answer> {
    let mut reader = Reader(answers);
    let answer = reader
        .answer()
        .ok_or("the batch call's output does not follow the layout defined in batch.wit")??;
    if reader.0.is_empty() {
        Ok(answer)
    } else {
        Err("the batch call's output has trailing bytes after the command's result".into())
    }
}

/// Rebuilds one nested reply from its flattened WIT representation.
pub(super) fn raise(nodes: types::Reply) -> Result<Reply> {
    match <[Reply; 1]>::try_from(raise_all(nodes)?) {
        Ok([reply]) => Ok(reply),
        Err(replies) => Err(Error::err(format!(
            "expected one reply, got {}",
            replies.len()
        ))),
    }
}

/// Rebuilds a sequence of nested replies from their flattened WIT representation.
pub(super) fn raise_all(nodes: types::Reply) -> Result<Vec<Reply>> {
    let mut nodes = nodes.into_iter();
    let mut replies = Vec::new();
    while !nodes.as_slice().is_empty() {
        replies.push(
            raise_one(&mut nodes)
                .ok_or("an aggregate reply has fewer elements than its declared count")?,
        );
    }
    Ok(replies)
}

fn raise_one(nodes: &mut std::vec::IntoIter<Node>) -> Option<Reply> {
    let next = nodes.next()?;
    let mut many = |count: u32| {
        (0..count)
            .map(|_| raise_one(nodes))
            .collect::<Option<Vec<_>>>()
    };
    Some(match next {
        Node::Nil => Reply::Nil,
        Node::Boolean(truth) => Reply::Bool(truth),
        Node::Integer(number) => Reply::Int(number),
        Node::Double(number) => Reply::Double(number),
        Node::BigNumber(digits) => Reply::BigNumber(digits),
        Node::Simple(text) => Reply::simple(text),
        Node::Bulk(bytes) => Reply::bulk(bytes),
        Node::Verbatim((letters, text)) => Reply::Verbatim(format(&letters)?, text),
        Node::Error(error) => Reply::Error(error.into()),
        Node::Array(count) => Reply::Array(many(count)?),
        Node::Set(count) => Reply::Set(many(count)?),
        Node::Map(count) => Reply::Map(pairs(many(count.checked_mul(2)?)?)),
    })
}

fn bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend(bytes);
}

fn short(number: usize) -> [u8; 2] {
    u16::try_from(number).unwrap_or(u16::MAX).to_le_bytes()
}

impl<'a> Reader<'a> {
    fn answer(&mut self) -> Option<Result<Answer>> {
        match self.take(1)? {
            [0] => {
                let count = self.u16()?;
                let effects = (0..count).map(|_| self.effect()).collect::<Option<_>>()?;
                let mut wire = Reader(self.bytes()?);
                let reply = wire.reply().filter(|_| wire.0.is_empty())?;
                Some(Ok(Answer::Done { effects, reply }))
            }
            [1] => {
                let code = String::from_utf8(self.bytes()?.to_vec()).ok()?;
                let message = String::from_utf8(self.bytes()?.to_vec()).ok()?;
                Some(Err(Error::new(code, message)))
            }
            [2] => Some(Ok(Answer::Deferred)),
            _ => None,
        }
    }

    fn effect(&mut self) -> Option<Effect> {
        let key = usize::from(self.u16()?);
        let lifetime = match self.take(1)? {
            [0] => return Some((key, None)),
            [1] => Lifetime::Unlimited,
            [2] => Lifetime::Until(u64::from_le_bytes(*self.take(8)?.first_chunk()?)),
            [3] => Lifetime::Unchanged,
            _ => return None,
        };
        Some((key, Some((self.bytes()?.to_vec(), lifetime))))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_le_bytes(self.take(4)?.try_into().ok()?);
        self.take(length.try_into().ok()?)
    }

    fn u16(&mut self) -> Option<u16> {
        Some(u16::from_le_bytes(self.take(2)?.try_into().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;
    use crate::{convert, resp};

    /// Replies of every type, including nested aggregates.
    fn replies() -> Vec<Reply> {
        let mut replies = vec![
            Reply::nil(),
            true.into(),
            i64::MIN.into(),
            (-0.5).into(),
            f64::INFINITY.into(),
            Reply::big_number("1461501637330902918203684832716283019655932542976"),
            Reply::ok(),
            Reply::bulk([0, 13, 10, 255].as_slice()),
            Reply::bulk(""),
            Reply::text("many\r\nlines"),
            Reply::Verbatim(Format::Markdown, "# a: b".into()),
            Reply::error(Error::new("WRONGTYPE", "no list")),
            Reply::Array(vec![]),
        ];
        replies.push(Reply::Array(replies.clone()));
        replies.push(Reply::Set(replies.clone()));
        replies.push(Reply::map(
            replies.iter().cloned().zip(replies.iter().rev().cloned()),
        ));
        replies
    }

    #[test]
    fn replies_round_trip_through_the_wit_and_resp3_encodings() {
        for reply in replies() {
            assert_eq!(raise(convert::lower(reply.clone())), Ok(reply.clone()));
            let mut wire = Vec::new();
            resp::write(&reply, &mut wire);
            assert_eq!(Reader(&wire).reply(), Some(reply));
        }
    }

    #[test]
    fn truncated_batch_call_result_is_rejected() {
        let mut whole = vec![0, 1, 0, 0, 0, 1, 1, 0, 0, 0, b'v', 5, 0, 0, 0];
        whole.extend(b"+OK\r\n");
        let done = Answer::Done {
            effects: vec![(0, Some((b"v".to_vec(), Lifetime::Unlimited)))],
            reply: Reply::ok(),
        };
        assert_eq!(answer(&whole), Ok(done));
        for end in 0..whole.len() {
            assert!(answer(&whole[..end]).is_err(), "{end}");
        }
    }
}
