//! The commands that pick random members: HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.

use guest_sdk::prelude::*;

use super::each;
use crate::number;
use crate::options::Options;
use crate::random::Random;
use crate::storage::{Collection, Entry, Type};

/// The maximum number of members picked for a negative count. A negative count allows repeats, so
/// the reply can be far larger than the collection.
const PICKS_MAX: usize = 100_000;
const PICKED_BYTES_MAX: usize = 8 << 20;

/// The name of the option that adds values to the reply (WITHVALUES or WITHSCORES), and the
/// function that formats each value.
pub(super) type WithValues = (&'static str, fn(&[u8]) -> Reply);

/// Runs HRANDFIELD, SRANDMEMBER or ZRANDMEMBER, whose arguments are `key [count [option]]`. A
/// negative count allows a member to be picked more than once.
pub(super) fn run(command: &Command, kind: Type, values: Option<WithValues>) -> Result<Reply> {
    let (key, mut random) = (command.bytes(1)?, Random::new(command));
    let Some(count) = command.get(2) else {
        let mut collection = Collection::open(command, key, kind)?;
        return match collection.len() {
            0 => Ok(Reply::Nil),
            len => Ok(collection.members().at(random.below(len))?.key.into()),
        };
    };
    let count = number::signed_count(count)?;
    let mut options = Options::new(command, 3);
    let values = values.filter(|(option, _)| options.flag(option));
    options.finish()?;
    if values.is_some() && count.abs() > i64::MAX / 2 {
        return Err("value is out of range".into());
    }
    let present = |entry: Entry| match values {
        Some((_, present)) => Reply::array([entry.key.into(), present(entry.value)]),
        None => entry.key.into(),
    };
    let mut collection = Collection::open(command, key, kind)?;
    let (len, picks) = (collection.len(), number::magnitude(count));
    if len == 0 || (count > 0 && picks >= len) {
        return collection.members().collect(present).map(Reply::Array);
    }
    if count > 0 {
        let ranks = random.shuffled(len).take(picks);
        return each(ranks, |rank| collection.members().at(rank).map(present));
    }
    let mut bytes = 0;
    each(0..picks, |_| {
        let entry = collection.members().at(random.below(len))?;
        bytes += entry.key.len() + values.map_or(0, |_| entry.value.len());
        if picks > PICKS_MAX || bytes > PICKED_BYTES_MAX {
            return Err(Error::new(
                "TOOBIG",
                "the reply would be too large; use a smaller count",
            ));
        }
        Ok(present(entry))
    })
}
