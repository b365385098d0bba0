//! Splits a multi-key command into one call per key, and combines the replies.

use crate::spec::{Aggregate, CommandSpec};
use crate::{Error, Reply, Result};

/// Splits a multi-key command into one argument list per key. Each list has the shared leading
/// arguments, one key with its own arguments, and the shared trailing arguments. Returns `None` if
/// the last key lacks some of its arguments.
pub(super) fn calls(spec: &CommandSpec, words: &[Vec<u8>]) -> Option<Vec<Vec<Vec<u8>>>> {
    let keys = spec.key_positions(words.len());
    let ends = keys.clone().next().zip(keys.clone().last());
    let Some((first, last)) = ends.filter(|_| spec.aggregate != Aggregate::Single) else {
        return Some(vec![words.to_vec()]);
    };
    let step = spec.keys.map_or(1, |keys| keys.step as usize);
    let (before, after) = (words.get(..first)?, words.get(last + step..)?);
    let call = |key| Some([before, words.get(key..key + step)?, after].concat());
    keys.map(call).collect()
}

/// Combines the replies of the per-key calls into the command's reply.
pub(super) fn join(aggregate: Aggregate, replies: Vec<Reply>) -> Result<Reply> {
    let is_alone = replies.len() == 1;
    let mut replies = replies.into_iter();
    let first = replies.next().unwrap_or(Reply::Nil);
    if is_alone {
        return Ok(first);
    }
    replies.try_fold(first, |joined, reply| match (aggregate, joined, reply) {
        (Aggregate::Sum, Reply::Int(sum), Reply::Int(more)) => Ok(sum.saturating_add(more).into()),
        (Aggregate::Concat, Reply::Array(mut items), Reply::Array(more)) => {
            items.extend(more);
            Ok(Reply::Array(items))
        }
        (Aggregate::Sum | Aggregate::Concat, ..) => Err(Error::err(format!(
            "a reply cannot be combined using the aggregate {aggregate:?} that the guest declared"
        ))),
        (_, first, _) => Ok(first),
    })
}
