//! Code shared by the pop commands of lists and sorted sets: multiple keys, counts and blocking.

use std::time::Duration;

use guest_sdk::prelude::*;

use crate::options::Options;
use crate::storage::{Collection, Direction, Type};
use crate::{nested, number};

/// The timeout of a blocking command. Zero means no timeout.
pub(super) struct Timeout(Duration);

impl Timeout {
    /// Parses a number of seconds.
    pub(super) fn parse(word: &[u8]) -> Result<Self> {
        let seconds = number::float(word).ok_or("timeout is not a float or out of range")?;
        if seconds < 0.0 {
            return Err("timeout is negative".into());
        }
        let timeout = Duration::try_from_secs_f64(seconds).ok();
        let timeout = timeout.filter(|timeout| i64::try_from(timeout.as_millis()).is_ok());
        Ok(Self(timeout.ok_or("timeout is out of range")?))
    }

    /// Returns `reply`, and makes the command wait if the reply is nil. The host then runs the
    /// command again when one of its keys changes. The client receives the nil only after the
    /// timeout. A script never waits.
    pub(super) fn wait_if_nil(self, reply: Reply) -> Result<Reply> {
        if reply == Reply::Nil && !nested::is_in_script() {
            effects::wait(self.0)?;
        }
        Ok(reply)
    }
}

/// Calls `pop` on the first of `keys` that exists. Replies with that key followed by the popped
/// items, or with nil.
pub(super) fn from_first<'a, R: IntoIterator<Item = Reply>>(
    command: &'a Command,
    keys: impl IntoIterator<Item = &'a [u8]>,
    kind: Type,
    pop: impl FnOnce(Collection) -> Result<R>,
) -> Result<Reply> {
    for key in keys {
        let collection = Collection::open(command, key, kind)?;
        if !collection.is_empty() {
            return Ok(Reply::array(
                std::iter::once(key.into()).chain(pop(collection)?),
            ));
        }
    }
    Ok(Reply::Nil)
}

/// The type-specific parts of LMPOP, ZMPOP and their blocking forms.
pub(super) struct MultiPop {
    pub(super) kind: Type,
    pub(super) ends: &'static [(&'static str, Direction)],
    /// Removes up to the given number of items from one end, saves the collection, and replies with
    /// the items.
    pub(super) take: fn(Collection, Direction, usize) -> Result<Reply>,
}

/// The arguments `numkeys key [key ...] end [COUNT count]`.
struct Request<'a> {
    keys: &'a [&'a [u8]],
    end: Direction,
    count: usize,
}

impl MultiPop {
    pub(super) fn run(&self, command: &Command) -> Result<Reply> {
        self.pop(command, &self.parse(command, 1)?)
    }

    /// Runs the blocking variant of the pop command, whose first argument is a timeout.
    pub(super) fn run_blocking(&self, command: &Command) -> Result<Reply> {
        let request = self.parse(command, 2)?;
        Timeout::parse(command.bytes(1)?)?.wait_if_nil(self.pop(command, &request)?)
    }

    fn parse<'a>(&self, command: &Command<'a>, position: usize) -> Result<Request<'a>> {
        let keys = number::count(
            command.bytes(position)?,
            1,
            "numkeys should be greater than 0",
        )?;
        let keys = command.rest(position + 1).get(..keys).ok_or_else(Error::syntax)?;
        let mut options = Options::new(command, position + 1 + keys.len());
        let end = options.choice(self.ends).ok_or_else(Error::syntax)?;
        let count = match options.value("COUNT") {
            Some(count) => number::count(count, 1, "count should be greater than 0")?,
            None => 1,
        };
        options.finish()?;
        Ok(Request { keys, end, count })
    }

    fn pop(&self, command: &Command, request: &Request) -> Result<Reply> {
        let take = |collection: Collection| (self.take)(collection, request.end, request.count);
        from_first(command, request.keys.iter().copied(), self.kind, |first| {
            Ok([take(first)?])
        })
    }
}

/// Parses the optional count argument of LPOP, SPOP or ZPOPMIN.
pub(super) fn count(command: &Command) -> Result<Option<usize>> {
    let count = command.get(2).map(|word| number::count(word, 0, number::NOT_POSITIVE));
    if command.words() > 3 {
        Err(Error::syntax())
    } else {
        count.transpose()
    }
}
