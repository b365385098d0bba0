//! The list commands. The direction `Forward` starts at a list's left end, and `Backward` at its
//! right end.

use std::ops::ControlFlow;

use guest_sdk::prelude::*;

use super::pop::{self, MultiPop, Timeout};
use crate::number::{self, or_all};
use crate::options::Options;
use crate::storage::Direction::{self, Backward as Right, Forward as Left};
use crate::storage::{Collection, Entry, Target, Type};
use crate::table::{Definition, read, write};

const PUSH: &str = "key element [element ...]";
const BLOCKING_POP: &str = "key [key ...] timeout";

pub(super) const COMMANDS: &[Definition] = &[
    write("LPUSH", -3, |c| push(c, Left)).doc(PUSH, "Prepend elements"),
    write("RPUSH", -3, |c| push(c, Right)).doc(PUSH, "Append elements"),
    write("LPUSHX", -3, |c| pushx(c, Left)).doc(PUSH, "Prepend elements if the list exists"),
    write("RPUSHX", -3, |c| pushx(c, Right)).doc(PUSH, "Append elements if the list exists"),
    write("LPOP", -2, |c| pop(c, Left))
        .null_array_from(3)
        .doc("key [count]", "Remove and get the first elements"),
    write("RPOP", -2, |c| pop(c, Right))
        .null_array_from(3)
        .doc("key [count]", "Remove and get the last elements"),
    write("LMPOP", -4, |c| MULTI_POP.run(c)).counted_keys(1).null_array().doc(
        "numkeys key [key ...] LEFT | RIGHT [COUNT count]",
        "Pop elements from the first non-empty list",
    ),
    write("LMOVE", 5, |c| transfer(c, ends(c)?)).keys(1, 2, 1).doc(
        "source destination LEFT | RIGHT LEFT | RIGHT",
        "Move an element to another list",
    ),
    write("RPOPLPUSH", 3, |c| transfer(c, (Right, Left)))
        .keys(1, 2, 1)
        .doc("source destination", "Same as LMOVE with RIGHT LEFT"),
    write("BLPOP", -3, |c| blocking_pop(c, Left))
        .keys(1, -2, 1)
        .null_array()
        .doc(BLOCKING_POP, "Pop the first element, or wait for one"),
    write("BRPOP", -3, |c| blocking_pop(c, Right))
        .keys(1, -2, 1)
        .null_array()
        .doc(BLOCKING_POP, "Pop the last element, or wait for one"),
    write("BLMPOP", -5, |c| MULTI_POP.run_blocking(c)).counted_keys(2).null_array().doc(
        "timeout numkeys key [key ...] LEFT | RIGHT [COUNT count]",
        "Pop from the first non-empty list, or wait for an element",
    ),
    write("BLMOVE", 6, |c| blocking_transfer(c, ends(c)?)).keys(1, 2, 1).null_array().doc(
        "source destination LEFT | RIGHT LEFT | RIGHT timeout",
        "Like LMOVE, but wait for an element if there is none",
    ),
    write("BRPOPLPUSH", 4, |c| blocking_transfer(c, (Right, Left))).keys(1, 2, 1).null_array().doc(
        "source destination timeout",
        "Same as BLMOVE with RIGHT LEFT",
    ),
    read("LLEN", 2, |c| Ok(Reply::count(open(c)?.len()))).doc("key", "Count the elements"),
    read("LINDEX", 3, lindex).doc("key index", "Get an element by index"),
    read("LRANGE", 4, lrange).doc("key start stop", "Get a range of elements"),
    read("LPOS", -3, lpos).doc(
        "key element [RANK rank] [COUNT count] [MAXLEN length]",
        "Find the indexes of an element",
    ),
    write("LSET", 4, lset).doc("key index element", "Replace an element by index"),
    write("LINSERT", 5, linsert).doc(
        "key BEFORE | AFTER pivot element",
        "Insert an element before or after a pivot element",
    ),
    write("LREM", 4, lrem).doc("key count element", "Remove occurrences of an element"),
    write("LTRIM", 4, ltrim).doc("key start stop", "Keep only a range of elements"),
];

const ENDS: &[(&str, Direction)] = &[("LEFT", Left), ("RIGHT", Right)];

const MULTI_POP: MultiPop = MultiPop {
    kind: Type::List,
    ends: ENDS,
    take: |mut list, end, count| {
        let values = take(&mut list, end, count)?;
        list.save(popped(end))?;
        Ok(Reply::array(values))
    },
};

fn open<'a>(command: &'a Command) -> Result<Collection<'a>> {
    Collection::open(command, command.bytes(1)?, Type::List)
}

/// The name of the notification about a push.
fn pushed(end: Direction) -> &'static str {
    if end == Left { "lpush" } else { "rpush" }
}

fn popped(end: Direction) -> &'static str {
    if end == Left { "lpop" } else { "rpop" }
}

pub(super) fn element(value: &[u8]) -> Entry<'_> {
    Entry { key: &[], value }
}

pub(super) fn all(list: &mut Collection) -> Result<Vec<Vec<u8>>> {
    let len = list.len();
    list.elements().collect(0..len, Left, |entry| entry.value.to_vec())
}

/// Adds values at one end, one after another.
fn add(list: &mut Collection, end: Direction, values: &[&[u8]]) -> Result<()> {
    let (len, elements) = (list.len(), values.iter().map(|value| element(value)));
    match end {
        Left => list.elements().insert(0, elements.rev()),
        Right => list.elements().insert(len, elements),
    }
}

/// Removes up to `count` values from one end.
fn take(list: &mut Collection, end: Direction, count: usize) -> Result<Vec<Vec<u8>>> {
    let ranks = end.first(count, list.len());
    let values = list.elements().collect(ranks.clone(), end, |entry| entry.value.to_vec())?;
    list.elements().remove_range(ranks)?;
    Ok(values)
}

/// Searches at most `depth` elements of the list, starting at `end`. Returns the indexes of the
/// first `count` elements that equal `value`.
fn search(
    list: &mut Collection,
    value: &[u8],
    (end, depth): (Direction, usize),
    count: usize,
) -> Result<Vec<usize>> {
    let (len, mut passed, mut found) = (list.len(), 0, Vec::new());
    list.elements().walk(end.first(depth, len), end, |entry| {
        if entry.value == value {
            found.push(if end == Left {
                passed
            } else {
                len - 1 - passed
            });
        }
        passed += 1;
        if found.len() < count {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(found)
}

fn push(command: &Command, end: Direction) -> Result<Reply> {
    let mut list = open(command)?;
    add(&mut list, end, command.rest(2))?;
    let len = list.len();
    list.save(pushed(end))?;
    Ok(Reply::count(len))
}

fn pushx(command: &Command, end: Direction) -> Result<Reply> {
    if open(command)?.is_empty() {
        Ok(Reply::int(0))
    } else {
        push(command, end)
    }
}

fn pop(command: &Command, end: Direction) -> Result<Reply> {
    if command.words() > 3 {
        return Err(command.wrong_arity());
    }
    let (count, mut list) = (pop::count(command)?, open(command)?);
    if list.is_empty() {
        return Ok(Reply::Nil);
    }
    let mut values = take(&mut list, end, count.unwrap_or(1))?;
    list.save(popped(end))?;
    Ok(if count.is_some() {
        Reply::array(values)
    } else {
        values.pop().into()
    })
}

fn blocking_pop(command: &Command, end: Direction) -> Result<Reply> {
    let timeout = Timeout::parse(command.bytes(command.words() - 1)?)?;
    timeout.wait_if_nil(pop::from_first(
        command,
        command.keys(),
        Type::List,
        |mut list| {
            let value = take(&mut list, end, 1)?.pop();
            list.save(popped(end))?;
            Ok([value.into()])
        },
    )?)
}

/// Parses LMOVE's source end and destination end.
fn ends(command: &Command) -> Result<(Direction, Direction)> {
    let mut options = Options::new(command, 3);
    options.choice(ENDS).zip(options.choice(ENDS)).ok_or_else(Error::syntax)
}

fn transfer(command: &Command, (from, to): (Direction, Direction)) -> Result<Reply> {
    let mut source = open(command)?;
    let Some(value) = take(&mut source, from, 1)?.pop() else {
        return Ok(Reply::Nil);
    };
    let key = command.bytes(2)?;
    if key == source.key() {
        add(&mut source, to, &[&value])?;
        source.save_as(&[pushed(to), popped(from)])?;
    } else {
        let mut destination = Collection::open(command, key, Type::List)?;
        add(&mut destination, to, &[&value])?;
        destination.save(pushed(to))?;
        source.save(popped(from))?;
    }
    Ok(value.into())
}

fn blocking_transfer(command: &Command, ends: (Direction, Direction)) -> Result<Reply> {
    Timeout::parse(command.bytes(command.words() - 1)?)?.wait_if_nil(transfer(command, ends)?)
}

fn lindex(command: &Command) -> Result<Reply> {
    let mut list = open(command)?;
    if list.is_empty() {
        return Ok(Reply::Nil);
    }
    match number::position(command.int(2)?, list.len()) {
        Some(rank) => Ok(list.elements().at(rank)?.value.into()),
        None => Ok(Reply::Nil),
    }
}

fn lrange(command: &Command) -> Result<Reply> {
    let (first, last, mut list) = (command.int(2)?, command.int(3)?, open(command)?);
    let ranks = number::positions(first, last, list.len());
    list.elements().collect(ranks, Left, |entry| entry.value.into()).map(Reply::Array)
}

fn lpos(command: &Command) -> Result<Reply> {
    let (mut rank, mut count, mut depth) = (1, None, usize::MAX);
    let mut options = Options::new(command, 3);
    while options.remain() {
        if let Some(word) = options.value("RANK") {
            rank = number::signed_count(word)?;
            if rank == 0 {
                return Err(
                    "RANK can't be zero: use 1 to start from the first match, 2 from the \
                            second ... or use negative to start from the end of the list"
                        .into(),
                );
            }
        } else if let Some(word) = options.value("COUNT") {
            count = Some(or_all(number::count(word, 0, "COUNT can't be negative")?));
        } else {
            let word = options.value("MAXLEN").ok_or_else(Error::syntax)?;
            depth = or_all(number::count(word, 0, "MAXLEN can't be negative")?);
        }
    }
    let (end, skipped) = (
        if rank > 0 { Left } else { Right },
        number::magnitude(rank) - 1,
    );
    let wanted = skipped.saturating_add(count.unwrap_or(1));
    let found = search(&mut open(command)?, command.bytes(2)?, (end, depth), wanted)?;
    let mut found = found.into_iter().skip(skipped).map(Reply::count);
    Ok(if count.is_some() {
        Reply::array(found)
    } else {
        found.next().into()
    })
}

fn lset(command: &Command) -> Result<Reply> {
    let mut list = open(command)?;
    if list.is_empty() {
        return Err("no such key".into());
    }
    let rank = number::position(command.int(2)?, list.len()).ok_or("index out of range")?;
    list.elements().put(Target::Rank(rank), element(command.bytes(3)?))?;
    list.save("lset")?;
    Ok(Reply::ok())
}

fn linsert(command: &Command) -> Result<Reply> {
    let side = Options::new(command, 2).choice(&[("BEFORE", 0), ("AFTER", 1)]);
    let (offset, mut list) = (side.ok_or_else(Error::syntax)?, open(command)?);
    let Some(pivot) = search(&mut list, command.bytes(3)?, (Left, usize::MAX), 1)?.pop() else {
        return Ok(Reply::int(if list.is_empty() { 0 } else { -1 }));
    };
    list.elements().insert(pivot + offset, [element(command.bytes(4)?)])?;
    let len = list.len();
    list.save("linsert")?;
    Ok(Reply::count(len))
}

fn lrem(command: &Command) -> Result<Reply> {
    let (count, mut list) = (command.int(2)?, open(command)?);
    let (end, count) = (
        if count < 0 { Right } else { Left },
        or_all(number::magnitude(count)),
    );
    let mut found = search(&mut list, command.bytes(3)?, (end, usize::MAX), count)?;
    found.sort_unstable();
    // Remove the highest indexes first, so that the remaining indexes stay valid.
    for run in found.chunk_by(|a, b| a + 1 == *b).rev() {
        let start = run.first().copied().unwrap_or(0);
        list.elements().remove_range(start..start + run.len())?;
    }
    list.save("lrem")?;
    Ok(Reply::count(found.len()))
}

fn ltrim(command: &Command) -> Result<Reply> {
    let (first, last, mut list) = (command.int(2)?, command.int(3)?, open(command)?);
    let len = list.len();
    let kept = number::positions(first, last, len);
    if kept.is_empty() {
        list.clear()?;
    } else {
        list.elements().remove_range(kept.end..len)?;
        list.elements().remove_range(0..kept.start)?;
        // Mark the key as modified. In Redis, LTRIM aborts a transaction that watches the key even
        // if it removes nothing.
        list.touch();
    }
    list.save("ltrim")?;
    Ok(Reply::ok())
}
