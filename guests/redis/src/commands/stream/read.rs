//! XREAD and XREADGROUP.

use std::time::Duration;

use guest_sdk::prelude::*;
use guest_sdk::server;

use super::group::{Delivery, Group};
use super::id::Id;
use super::log::Stream;
use super::{count, entries, no_group};
use crate::options::Options;
use crate::storage::Direction::{Backward, Forward};
use crate::{nested, number, table};

#[derive(Default)]
struct Request<'a> {
    count: usize,
    timeout: Option<Duration>,
    /// The group and the consumer.
    reader: Option<[&'a [u8]; 2]>,
    skips_ack: bool,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

pub(super) fn run(command: &Command) -> Result<Reply> {
    let request = Request::parse(command)?;
    // Check every stream before the first one changes.
    let (mut starts, mut first) = (Vec::new(), None);
    for (key, id) in request.keys.iter().zip(request.ids) {
        let mut stream = Stream::open(command, key)?;
        starts.push(request.start(&mut stream, id)?);
        first.get_or_insert(stream);
    }
    let mut found = Vec::new();
    for (key, start) in request.keys.iter().zip(&starts) {
        // Later streams are opened again, because a key may be named twice.
        let mut stream = first.take().map_or_else(|| Stream::open(command, key), Ok)?;
        found.extend(request.read(&mut stream, *start)?.map(|read| (*key, read)));
        stream.save()?;
    }
    if !found.is_empty() {
        return Ok(Reply::map(found));
    }
    if let Some(timeout) = request.timeout.filter(|_| !nested::is_in_script()) {
        // `$` must keep meaning the entry that is the last one now.
        let before = command
            .rest(1)
            .iter()
            .take(command.words() - 1 - starts.len())
            .map(|word| word.to_vec());
        let ids =
            starts.iter().map(|start| start.map_or(">".into(), |id| id.to_string()).into_bytes());
        server::wait_with(timeout, &Vec::from_iter(before.chain(ids)))?;
    }
    Ok(Reply::Nil)
}

impl<'a> Request<'a> {
    fn parse(command: &Command<'a>) -> Result<Self> {
        let (mut request, mut options) = (Self::default(), Options::new(command, 1));
        let has_group = command.name() == "XREADGROUP";
        let group_only = |option| match has_group {
            true => Ok(()),
            false => Err(format!(
                "The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )),
        };
        while !(options.rest().len() > 1 && options.flag("STREAMS")) {
            if let Some(word) = options.value("BLOCK") {
                let ms = number::integer(word)
                    .map_err(|_| "timeout is not an integer or out of range")?;
                request.timeout = Some(Duration::from_millis(
                    ms.try_into().map_err(|_| "timeout is negative")?,
                ));
            } else if let Some(word) = options.value("COUNT") {
                request.count = count(word)?;
            } else if let Some(&[group, consumer]) = options.values("GROUP", 2) {
                group_only("GROUP")?;
                request.reader = Some([group, consumer]);
            } else if options.flag("NOACK") {
                group_only("NOACK")?;
                request.skips_ack = true;
            } else {
                return Err(Error::syntax());
            }
        }
        if !options.rest().len().is_multiple_of(2) {
            return Err(
                "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be \
                        specified."
                    .into(),
            );
        }
        if has_group && request.reader.is_none() {
            return Err("Missing GROUP option for XREADGROUP".into());
        }
        (request.keys, request.ids) = options.rest().split_at(options.rest().len() / 2);
        // The host has checked and routed the keys after the first `STREAMS`, which may be a name.
        if !table::keys(command).eq(request.keys.iter().copied()) {
            return Err("syntax error, GROUP must be the first option".into());
        }
        request.count = number::or_all(request.count);
        Ok(request)
    }

    /// The ID after which to read, or `None` for the group's new entries.
    fn start(&self, stream: &mut Stream, word: &[u8]) -> Result<Option<Id>> {
        let key = stream.key();
        if let Some([group, _]) = self.reader {
            stream
                .group(group)?
                .ok_or_else(|| no_group(key, group, " in XREADGROUP with GROUP option"))?;
        }
        match (word, self.reader) {
            (b">", Some(_)) => Ok(None),
            (b">", None) => Err(
                "The > ID can be specified only when calling XREADGROUP using the GROUP \
                                 <group> <consumer> option."
                    .into(),
            ),
            (b"$", Some(_)) => Err(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read \
                the history of this consumer by specifying a proper ID, or use the > ID to get new \
                messages. The $ ID would just return an empty result set."
                    .into(),
            ),
            (b"$", None) => Ok(Some(stream.counters().last)),
            (b"+", None) => {
                Ok(stream.edge(Backward)?.and_then(Id::previous).or(Some(stream.counters().last)))
            }
            _ => Id::parse(word).map(Some),
        }
    }

    /// The stream's part of the reply, if it has one.
    fn read(&self, stream: &mut Stream, start: Option<Id>) -> Result<Option<Reply>> {
        let Some([group, consumer]) = self.reader else {
            let found = self.after(stream, start.unwrap_or(Id::MAX))?;
            return Ok((!found.is_empty()).then(|| entries(found)));
        };
        let Some(mut group) = stream.group(group)? else {
            return Ok(None);
        };
        match start {
            Some(start) => self.read_again(&mut group, consumer, start).map(Some),
            None => self.read_new(&mut group, consumer),
        }
    }

    fn after(&self, stream: &mut Stream, id: Id) -> Result<Vec<(Id, Reply)>> {
        id.next().map_or(Ok(Vec::new()), |first| {
            stream.range(first..=Id::MAX, self.count, Forward)
        })
    }

    fn read_new(&self, group: &mut Group, consumer: &[u8]) -> Result<Option<Reply>> {
        let last = group.position().last;
        let found = self.after(group.stream, last)?;
        if found.is_empty() {
            return Ok(None);
        }
        group.see(consumer)?;
        group.advance(found.iter().map(|(id, _)| *id))?;
        let mut delivery = Delivery {
            id: last,
            consumer: consumer.to_vec(),
            at_ms: group.stream.now_ms(),
            count: 1,
        };
        for (id, _) in found.iter().filter(|_| !self.skips_ack) {
            delivery.id = *id;
            group.deliver(&delivery)?;
        }
        Ok(Some(entries(found)))
    }

    /// Delivers the consumer's pending entries after `start` once more.
    fn read_again(&self, group: &mut Group, consumer: &[u8], start: Id) -> Result<Reply> {
        let first = start.next().unwrap_or(Id::MAX);
        let pending = group.pending(Some(consumer), first..=Id::MAX, self.count, |_| true)?;
        group.see(consumer)?;
        crate::commands::each(pending, |delivery| {
            let Some(entry) = group.stream.get(delivery.id)? else {
                return Ok(Reply::array([delivery.id.into(), Reply::Nil]));
            };
            group.deliver(&Delivery {
                at_ms: group.stream.now_ms(),
                count: delivery.count + 1,
                ..delivery
            })?;
            Ok(entry)
        })
    }
}
