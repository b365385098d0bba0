//! How a [`Request`] encodes an [`Op`]: the wire numbers of [`Work`], the arguments of each kind,
//! and the markers. All of it is wire format.
//!
//! | Place | Bytes | Meaning |
//! |---|---|---|
//! | a command's name | `0xff`, then bincode | an [`Origin`] |
//! | a command's name | `0xfe`, then bincode | a [`Transaction`] |
//! | a command's name | `0xfd`, then bincode | a [`Trigger`] |
//! | a command's name | `0xfc`, then bincode | a [`Chain`] and a [`Trigger`] |
//! | a coverage command's name | a space, then text | the user who sent the command |
//! | a command's name in a transaction | a space, then a number | its database |
//! | a reply | `+\r`, then a `u64` | the command waits, for at most that many milliseconds |
//! | after that | bincode | the arguments of its later runs, if they change |
//! | a reply | `+\n`, then the reply | the read of a live query has not asked who its user is |
//! | a task's reply | `+\t`, a `u64`, then the reply | the time of the receiver's history |
//!
//! A marker can replace a command's name, because the request also carries the command's number. No
//! name contains a marker, and no valid RESP reply starts with a marker.

use std::sync::Arc;

use vnode_replica::Watcher;
use vnode_replica::tasks::{Cause, Chain, Ticket};
use vnode_ring::strong::{decode, encode};
use vnode_store::{Changes, RowKey};
use vnode_wasm::Refusal;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Body, Invocation, Op, Origin, ReplicaRead, ReplicaWrite, Serial, Tasks, Transaction, Trigger,
};
use crate::args::CommandArgs;
use crate::failure::Failure;
use crate::request::replies::TagDigest;
use crate::request::{Held, Request, Work};

const ORIGIN: u8 = 0xff;
const TRANSACTION: u8 = 0xfe;
const TRIGGER: u8 = 0xfd;
const CHAINED: u8 = 0xfc;
const CALLER: char = ' ';
const WAITS: &[u8] = b"+\r";
const SHARED: &[u8] = b"+\n";
const TIMED: &[u8] = b"+\t";

/// Sent instead of a [`TaskRequest`](crate::tasks::TaskRequest) to get the task counts of a range.
/// Older hosts refuse it.
pub const CENSUS: &[u8] = b"\xffcensus";

/// Sent instead of a [`TaskRequest`](crate::tasks::TaskRequest), and followed by a
/// [`CleanupStep`](vnode_replica::tasks::CleanupStep). Older hosts refuse it.
pub const CLEANUP: &[u8] = b"\xffcleanup";

/// Sent instead of a [`BackupRequest`](crate::backup::BackupRequest), and followed by a
/// [`HistoryRequest`](crate::history::HistoryRequest). Older hosts refuse it.
pub const HISTORY: &[u8] = b"\xffhistory";

/// An argument that follows a [`TaskRequest`](crate::tasks::TaskRequest). It asks the vnode to
/// append each task's identity to the list of tasks in its reply. Older hosts ignore it.
pub const IDENTITIES: &[u8] = b"\xffidentities";

/// An argument that follows the fingerprint in a [`Work::Claim`] for a sensitive command. Older
/// hosts ignore it.
pub const SENSITIVE: &[u8] = b"\xffsensitive";

macro_rules! wire_numbers {
    ($($number:literal => $work:ident,)*) => {
        impl Work {
            /// The number that stands for this kind in a frame. [`Work::Notify`] is never sent to
            /// another node, and gets a number that no node accepts.
            #[doc(hidden)]
            #[inline]
            pub fn to_wire(self) -> u8 {
                match self {
                    $(Work::$work => $number,)*
                    Work::Notify => u8::MAX,
                }
            }

            /// The inverse of [`to_wire`](Self::to_wire).
            #[doc(hidden)]
            #[inline]
            pub fn from_wire(number: u8) -> Option<Work> {
                match number {
                    $($number => Some(Work::$work),)*
                    _ => None,
                }
            }
        }
    };
}

wire_numbers! {
    0 => Command,
    1 => Look,
    2 => Merge,
    3 => Fetch,
    4 => Each,
    5 => Page,
    6 => Forget,
    7 => Leaves,
    8 => Leaf,
    9 => Tombstones,
    10 => Reap,
    11 => Once,
    12 => Claim,
    13 => Replicate,
    14 => Tasks,
    15 => Watch,
    16 => Backup,
    17 => Rows,
}

impl<'a> Op<'a> {
    /// Decodes a request into an `Op`, without copying or allocating.
    #[inline]
    pub(crate) fn of(request: &'a Request) -> Op<'a> {
        let words = &request.words;
        let (first, second) = (words.get(0), || words.get(1));
        match request.work {
            Work::Command | Work::Each => Op::Invoke(invocation(first, false)),
            Work::Once => Op::Invoke(invocation(first, true)),
            Work::Look => Op::Look(invocation(first, false)),
            Work::Fetch => Op::Read(ReplicaRead::Fetch(Digests(words))),
            Work::Page => Op::Read(ReplicaRead::Page { cursor: first }),
            Work::Leaves => Op::Read(ReplicaRead::Leaves {
                root: first.try_into().ok().map(u64::from_le_bytes),
            }),
            Work::Leaf => Op::Read(ReplicaRead::Leaf {
                cursor: first,
                leaf: second().try_into().ok().map(u16::from_le_bytes),
            }),
            Work::Tombstones => Op::Read(ReplicaRead::Tombstones {
                cursor: first,
                before_ms: second().try_into().ok().map(u64::from_le_bytes),
            }),
            Work::Rows => Op::Read(ReplicaRead::Backup(first)),
            Work::Merge => Op::Write(ReplicaWrite::Merge(Rows(words))),
            Work::Forget => Op::Write(ReplicaWrite::Forget(Digests(words))),
            Work::Reap => Op::Write(ReplicaWrite::Reap(Digests(words))),
            Work::Claim => Op::Serial(Serial::Claim { reply: first }),
            Work::Watch => Op::Serial(Serial::Watch { key: first }),
            Work::Tasks if first == CENSUS => Op::Serial(Serial::Census),
            Work::Tasks if first == CLEANUP => Op::Serial(Serial::Cleanup(second())),
            Work::Tasks => Op::Serial(Serial::Tasks(Tasks {
                request: first,
                delay_min_ms: decode(second()).unwrap_or(0),
                with_identities: second() == IDENTITIES,
            })),
            Work::Backup if first == HISTORY => Op::Serial(Serial::History(second())),
            Work::Backup => Op::Serial(Serial::Backup(first)),
            Work::Replicate => Op::Replicate(first),
            Work::Notify => Op::Event(first),
        }
    }
}

#[inline]
fn invocation(name: &[u8], has_token: bool) -> Invocation<'_> {
    let (body, origin) = match name {
        [ORIGIN | TRIGGER | CHAINED, ..] => (Body::Command, Some(EncodedOrigin(name))),
        [TRANSACTION, rest @ ..] => (Body::Transaction(EncodedTransaction(rest)), None),
        _ => (Body::Command, None),
    };
    Invocation {
        body,
        origin,
        has_token,
    }
}

fn marked<'a>(marker: u8, encoded: &[u8], args: impl Iterator<Item = &'a [u8]>) -> CommandArgs {
    let name = [&[marker], encoded].concat();
    let mut words = vec![name.as_slice()];
    for arg in args {
        words.push(arg);
    }
    CommandArgs::copy(words)
}

impl Origin {
    /// Builds the argument list of a command with this origin.
    pub fn words<'a>(self, args: impl Iterator<Item = &'a [u8]>) -> CommandArgs {
        marked(ORIGIN, &encode(&self), args)
    }

    /// Like [`words`](Self::words), but also appends a message's `cause` to the origin. Needs
    /// feature level 3.
    #[doc(hidden)]
    pub fn caused_words<'a>(
        self,
        cause: Cause,
        args: impl Iterator<Item = &'a [u8]>,
    ) -> CommandArgs {
        marked(ORIGIN, &encode(&(self, cause.0)), args)
    }
}

impl Trigger {
    /// Builds the argument list of a command with this trigger. Releases before feature level 3 do
    /// not know its marker.
    pub fn words<'a>(self, args: impl Iterator<Item = &'a [u8]>) -> CommandArgs {
        marked(TRIGGER, &encode(&self), args)
    }
}

/// Adds a task's chain to the argument list of its command. A chain needs feature level 4.
pub fn chained(words: CommandArgs, chain: Option<Chain>) -> CommandArgs {
    match chain.and_then(|chain| Some((chain, EncodedOrigin(words.get(0)).decode()?))) {
        Some(both) => marked(CHAINED, &encode(&both), words.args()).sent_by(words.caller()),
        None => words,
    }
}

/// An encoded [`Origin`] or [`Trigger`], with its marker.
#[derive(Clone, Copy)]
pub(crate) struct EncodedOrigin<'a>(&'a [u8]);

impl EncodedOrigin<'_> {
    pub(crate) fn chain(self) -> Option<Chain> {
        decode::<(Chain, Trigger)>(self.0.strip_prefix(&[CHAINED])?).map(|(chain, _)| chain)
    }

    pub(crate) fn decode(self) -> Option<Trigger> {
        let (marker, encoded) = self.0.split_first()?;
        match *marker {
            TRIGGER => return decode(encoded),
            CHAINED => return decode::<(Chain, Trigger)>(encoded).map(|(_, trigger)| trigger),
            _ => {}
        }
        let plain = decode(encoded).map(|origin| (origin, None));
        let with_cause = || decode(encoded).map(|(origin, cause)| (origin, Some(cause)));
        Some(match plain.or_else(with_cause)? {
            (Origin::Waiter, _) => Trigger::Waiter(Watcher::EVERY),
            (Origin::Task(task), _) => Trigger::Task(task),
            (Origin::Message(ticket), cause) => {
                let of_ticket = |Ticket { stream, nonce, .. }| Cause::of_message(stream, nonce);
                Trigger::Message(ticket, cause.or_else(|| ticket.map(of_ticket)))
            }
        })
    }
}

impl Transaction {
    /// Builds the request's argument list: the encoded transaction, followed by the arguments of
    /// `lead`. `lead` is the command that determines where the transaction is routed.
    pub fn words(&self, lead: &CommandArgs) -> CommandArgs {
        marked(TRANSACTION, &encode(self), lead.args())
    }
}

#[derive(Clone, Copy)]
pub(crate) struct EncodedTransaction<'a>(&'a [u8]);

impl EncodedTransaction<'_> {
    pub(crate) fn decode(self) -> Result<Transaction, Failure> {
        decode(self.0).ok_or_else(|| Failure::Usage("the transaction cannot be decoded".into()))
    }
}

/// Appends the calling user, if any, to a command's name.
pub fn attach(name: &str, caller: Option<&Arc<str>>) -> String {
    caller.map_or_else(
        || name.to_owned(),
        |caller| format!("{name}{CALLER}{caller}"),
    )
}

/// Splits the result of [`attach`] into the command's name and the calling user.
pub(crate) fn detach(name: &str) -> (&str, Option<Arc<str>>) {
    let parts = name.split_once(CALLER);
    parts.map_or((name, None), |(name, caller)| (name, Some(caller.into())))
}

/// Appends the database, unless it is 0, to the name of a transaction's command.
#[doc(hidden)]
pub fn attach_database(name: &str, database: u8) -> String {
    match database {
        0 => name.to_owned(),
        _ => format!("{name}{CALLER}{database}"),
    }
}

/// Splits the result of [`attach_database`].
#[doc(hidden)]
pub fn detach_database(name: &str) -> (&str, u8) {
    let parts = name.split_once(CALLER);
    let parts = parts.and_then(|(name, database)| Some((name, database.parse().ok()?)));
    parts.unwrap_or((name, 0))
}

/// The reply to a blocking command that must wait.
pub(crate) fn wait_reply(timeout_ms: u64, args: Option<Vec<Vec<u8>>>) -> Vec<u8> {
    let args = args.as_ref().map(encode).unwrap_or_default();
    [WAITS, &timeout_ms.to_le_bytes(), &args].concat()
}

/// The arguments with which a blocking command wants to run again, if it has changed them.
#[doc(hidden)]
pub fn args_of_wait(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    decode(reply.strip_prefix(WAITS)?.get(size_of::<u64>()..)?)
}

/// Returns the timeout if `reply` indicates that a blocking command must wait.
pub fn timeout_of_wait(reply: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(
        *reply.strip_prefix(WAITS)?.first_chunk()?,
    ))
}

/// Marks the reply to the read of a live query as the same for every user.
pub(crate) fn shared_reply(reply: &[u8]) -> Vec<u8> {
    [SHARED, reply].concat()
}

/// The reply inside the result of [`shared_reply`].
#[doc(hidden)]
pub fn strip_shared(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(SHARED)
}

/// Adds the time of a service's history to the reply of a task's command.
pub(crate) fn timed_reply(time_ms: u64, reply: &[u8]) -> Vec<u8> {
    [TIMED, &time_ms.to_le_bytes(), reply].concat()
}

/// Splits the result of [`timed_reply`].
#[doc(hidden)]
pub fn split_timed(reply: &[u8]) -> Option<(u64, &[u8])> {
    let (time_ms, reply) = reply.strip_prefix(TIMED)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*time_ms), reply))
}

/// The arguments of a merge request: the rows, followed by their checksum in a bulk transfer.
#[derive(Clone, Copy)]
pub(crate) struct Rows<'a>(&'a CommandArgs);

impl<'a> Rows<'a> {
    pub(crate) fn bytes(self) -> &'a [u8] {
        self.0.get(0)
    }

    pub(crate) fn changes(self) -> Changes<'a> {
        Changes::new(self.bytes())
    }

    pub(crate) fn is_bulk(self) -> bool {
        self.0.len() > 1
    }

    pub(crate) fn is_intact(self) -> bool {
        let checksum = self.0.get(1);
        checksum.is_empty() || *checksum == page_checksum(self.bytes()).to_le_bytes()
    }
}

/// The checksum of rows in a bulk transfer. It is the optional second argument of a
/// [`Work::Merge`], little-endian.
pub fn page_checksum(rows: &[u8]) -> u64 {
    xxh3_64(rows)
}

/// Whether the rows of a merge match their checksum, if the sender included one.
pub fn checksum_matches(words: &CommandArgs) -> bool {
    Rows(words).is_intact()
}

/// The arguments of a fetch, forget or reap request: pairs of a key and the requester's digest of
/// it ([`Held`]). In a fetch, a [`query`] for the digests of whole tags may follow.
#[derive(Clone, Copy)]
pub(crate) struct Digests<'a>(&'a CommandArgs);

impl<'a> Digests<'a> {
    /// Iterates over the requested row keys, each with the requester's digest of that row.
    pub(crate) fn rows(self) -> impl Iterator<Item = Result<(RowKey<'a>, u64), Refusal>> {
        (0..self.0.len() / 2).map(move |nth| {
            let (key, held) = (self.0.get(2 * nth), self.0.get(2 * nth + 1));
            let Held { hash, digest } = Held::from_bytes(held).ok_or(Refusal::BadRows)?;
            Ok((RowKey { hash, key }, digest))
        })
    }

    /// The hash and the actor of each queried tag.
    pub(crate) fn tags(self) -> impl Iterator<Item = (u64, u64)> {
        let mut fields = numbers(match self.0.len() % 2 {
            1 => self.0.get(self.0.len() - 1),
            _ => &[],
        });
        std::iter::from_fn(move || fields.next().zip(fields.next()))
    }
}

/// Encodes a request for these tag digests, which is sent as the last argument of a
/// [`Work::Fetch`]. Release 0.1.0 ignores that argument.
pub fn query(tags: &[TagDigest]) -> Vec<u8> {
    let fields = tags.iter().flat_map(|tag| [tag.hash, tag.actor]);
    fields.flat_map(u64::to_le_bytes).collect()
}

/// Decodes little-endian `u64`s: the fields of a tag query, or the digests in its reply.
pub(crate) fn numbers(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_of_a_message_decodes_with_or_without_an_appended_message_id() {
        let words = Origin::Message(None).caused_words(Cause(7), [].into_iter());
        assert_eq!(words.get(0), [0xff, 2, 0, 7]);
        let decoded = |name| EncodedOrigin(name).decode();
        assert_eq!(decoded(&[0xff, 2, 0]), Some(Trigger::Message(None, None)));
        assert_eq!(
            decoded(words.get(0)),
            Some(Trigger::Message(None, Some(Cause(7))))
        );
    }

    #[test]
    fn triggers_have_a_fixed_encoding() {
        let ticket = Ticket {
            stream: 1,
            seq: 2,
            nonce: 3,
            attempt: 4,
        };
        for (trigger, name) in [
            (Trigger::Waiter(Watcher::EVERY), &[0xfd, 0, 0][..]),
            (Trigger::Step(ticket, Cause(5)), &[0xfd, 3, 1, 2, 3, 4, 5]),
            (Trigger::Query(Watcher::EVERY), &[0xfd, 4, 0]),
            (Trigger::Withdrawal(ticket), &[0xfd, 5, 1, 2, 3, 4]),
        ] {
            assert_eq!(trigger.words([].into_iter()).get(0), name);
            assert_eq!(EncodedOrigin(name).decode(), Some(trigger));
        }
    }

    #[test]
    fn wire_numbers_of_request_kinds_match_those_of_released_versions() {
        let kinds: Vec<Work> = (0..=u8::MAX).filter_map(Work::from_wire).collect();
        let released = "[Command, Look, Merge, Fetch, Each, Page, Forget, Leaves, Leaf, Tombstones, \
                        Reap, Once, Claim, Replicate, Tasks, Watch, Backup, Rows]";
        assert_eq!(format!("{kinds:?}"), released);
        assert!(kinds.iter().map(|work| work.to_wire()).eq(0..18));
    }

    #[test]
    fn a_request_is_classified_the_same_way_before_and_after_it_is_decoded() {
        for work in (0..=u8::MAX)
            .filter_map(Work::from_wire)
            .chain([Work::Notify])
        {
            let request = Request::sample(work, &["x"]);
            let op = Op::of(&request);
            assert_eq!(work.scans(), op.scans(), "{work:?}");
            assert_eq!(work.only_shows(), matches!(op, Op::Read(_)));
            assert_eq!(work.runs(), matches!(op, Op::Invoke(_) | Op::Serial(_)));
            assert_eq!(work.is_named(), matches!(op, Op::Invoke(_) | Op::Look(_)));
        }
    }

    #[test]
    fn transactions_and_user_names_and_wait_replies_round_trip_in_the_released_wire_format() {
        let words = Transaction::default().words(&CommandArgs::copy([&b"GET"[..], b"k"]));
        assert!(words.iter().eq([&[0xfe, 0, 0][..], b"k"]));
        let body = invocation(words.get(0), false).body;
        assert!(matches!(body, Body::Transaction(encoded) if encoded.decode().is_ok()));
        assert!(invocation(b"GET", false).is_plain());
        assert_eq!(attach("KEYS", Some(&"ann".into())), "KEYS ann");
        assert_eq!(detach("KEYS ann"), ("KEYS", Some("ann".into())));
        assert_eq!(wait_reply(5, None), b"+\r\x05\0\0\0\0\0\0\0");
        assert_eq!(timeout_of_wait(&wait_reply(5, None)), Some(5));
    }
}
