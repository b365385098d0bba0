//! XINFO.

use guest_sdk::prelude::*;

use super::group::Group;
use super::id::Id;
use super::log::Stream;
use super::{bad_options, entries, no_group_of};
use crate::commands::{bad_subcommand, each, help, subcommand, unsigned};
use crate::number;
use crate::storage::Direction::{Backward, Forward};

type Fields = Vec<(&'static str, Reply)>;

pub(super) fn run(command: &Command) -> Result<Reply> {
    let topic = subcommand(command);
    match (topic.as_str(), command.words()) {
        ("HELP", 2) => return Ok(help(command)),
        ("STREAM", 3..) | ("GROUPS", 3) | ("CONSUMERS", 4) => {}
        _ => {
            return Err(bad_subcommand(
                command,
                &["STREAM", "GROUPS", "CONSUMERS", "HELP"],
            ));
        }
    }
    let key = command.bytes(2)?;
    let stream =
        &mut Some(Stream::open(command, key)?).filter(Stream::exists).ok_or("no such key")?;
    match (topic.as_str(), command.rest(3)) {
        ("CONSUMERS", [name]) => {
            consumers(stream.group(name)?.ok_or_else(|| no_group_of(key, name))?)
        }
        ("GROUPS", _) => groups(stream, |group| {
            let (consumers, pending) = (group.consumers()?.len(), group.count_pending(None)?);
            Ok([
                vec![
                    ("consumers", Reply::count(consumers)),
                    ("pending", Reply::count(pending)),
                ],
                progress(group)?,
            ]
            .concat())
        }),
        (_, []) => brief(stream),
        (_, [_]) if command.is(3, "FULL") => full(stream, 10),
        (_, [_, _, count]) if command.is(3, "FULL") && command.is(4, "COUNT") => full(
            stream,
            usize::try_from(number::integer(count)?).map_or(10, number::or_all),
        ),
        _ => Err(bad_options(command)),
    }
}

fn consumers(mut group: Group) -> Result<Reply> {
    each(group.consumers()?, |(name, seen_ms)| {
        let pending = Reply::count(group.count_pending(Some(&name))?);
        let idle_ms = unsigned(group.stream.now_ms().saturating_sub(seen_ms));
        Ok(Reply::map([
            ("name", name.into()),
            ("pending", pending),
            ("idle", idle_ms),
        ]))
    })
}

/// Describes each group by its name and the fields that `describe` returns.
fn groups(stream: &mut Stream, describe: impl Fn(&mut Group) -> Result<Fields>) -> Result<Reply> {
    each(stream.group_names()?, |name| {
        let fields = stream.group(&name)?.as_mut().map(&describe).transpose()?;
        Ok(Reply::map(
            [("name", name.into())].into_iter().chain(fields.unwrap_or_default()),
        ))
    })
}

fn progress(group: &mut Group) -> Result<Fields> {
    let position = group.position();
    Ok(vec![
        ("last-delivered-id", position.last.into()),
        ("entries-read", position.read.map(unsigned).into()),
        ("lag", group.lag()?.into()),
    ])
}

fn header(stream: &mut Stream) -> Result<Fields> {
    // Redis's sizes for its own tree, which has 100 entries to a key.
    let (counters, tree_keys) = (stream.counters(), stream.len().div_ceil(100));
    Ok(vec![
        ("length", Reply::count(stream.len())),
        ("radix-tree-keys", Reply::count(tree_keys)),
        ("radix-tree-nodes", Reply::count(tree_keys + 1)),
        ("last-generated-id", counters.last.into()),
        ("max-deleted-entry-id", counters.last_deleted.into()),
        ("entries-added", unsigned(counters.added)),
        (
            "recorded-first-entry-id",
            stream.edge(Forward)?.unwrap_or_default().into(),
        ),
    ])
}

fn brief(stream: &mut Stream) -> Result<Reply> {
    let mut fields = header(stream)?;
    fields.push(("groups", Reply::count(stream.group_names()?.len())));
    for (name, end) in [("first-entry", Forward), ("last-entry", Backward)] {
        fields.push((
            name,
            stream.range(Id::MIN..=Id::MAX, 1, end)?.pop().map(|(_, entry)| entry).into(),
        ));
    }
    Ok(Reply::map(fields))
}

fn full(stream: &mut Stream, count: usize) -> Result<Reply> {
    // The deliveries of the group, which name their consumers, or those of one consumer.
    let pending = |group: &mut Group, owner: Option<&[u8]>| -> Result<Fields> {
        let deliveries =
            group.pending(owner, Id::MIN..=Id::MAX, count, |_| true)?.into_iter().map(|one| {
                let consumer = owner.is_none().then(|| one.consumer.into());
                Reply::array(
                    [
                        Some(one.id.into()),
                        consumer,
                        Some(unsigned(one.at_ms)),
                        Some(unsigned(one.count)),
                    ]
                    .into_iter()
                    .flatten(),
                )
            });
        Ok(vec![
            ("pel-count", Reply::count(group.count_pending(owner)?)),
            ("pending", Reply::array(deliveries)),
        ])
    };
    let mut fields = header(stream)?;
    fields.push((
        "entries",
        entries(stream.range(Id::MIN..=Id::MAX, count, Forward)?),
    ));
    let groups = groups(stream, |group| {
        let consumers = each(group.consumers()?, |(name, seen_ms)| {
            let pending = pending(group, Some(&name))?;
            Ok(Reply::map(
                [("name", name.into()), ("seen-time", unsigned(seen_ms))]
                    .into_iter()
                    .chain(pending),
            ))
        })?;
        Ok([
            progress(group)?,
            pending(group, None)?,
            vec![("consumers", consumers)],
        ]
        .concat())
    })?;
    fields.push(("groups", groups));
    Ok(Reply::map(fields))
}
