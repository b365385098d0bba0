//! How a [`Request`] encodes an [`Op`]: the wire numbers of [`Work`], the arguments of each kind,
//! and the markers. All of it is wire format. [`legacy`] has the encodings that it replaces.
//!
//! | Place | Bytes | Meaning |
//! |---|---|---|
//! | a command's name | `0xfe`, then bincode | a [`Transaction`] |
//! | a command's name | `0xfd`, then bincode | a [`Trigger`] |
//! | a command's name | `0xfc`, then bincode | a [`Chain`] and a [`Trigger`] |
//! | a command's name | `0xfb`, then bincode | a claim and a [`Visit`](crate::atomic::Visit) |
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

use vnode_cluster::features::FeatureLevel;
use vnode_replica::tasks::Chain;
use vnode_ring::strong::{decode, encode};
use vnode_store::{Changes, RowKey};
use vnode_wasm::Refusal;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Body, Invocation, Op, ReplicaRead, ReplicaWrite, Serial, Transaction, Trigger, legacy,
};
use crate::args::{CommandArgs, Kind};
use crate::failure::Failure;
use crate::request::replies::TagDigest;
use crate::request::{Held, Request, Work};

const TRANSACTION: u8 = 0xfe;
const TRIGGER: u8 = 0xfd;
const CHAINED: u8 = 0xfc;
pub(crate) const VISIT: u8 = 0xfb;
const CALLER: char = ' ';
const WAITS: &[u8] = b"+\r";
const SHARED: &[u8] = b"+\n";
const TIMED: &[u8] = b"+\t";

macro_rules! wire_numbers {
    ($($number:literal => $work:ident,)*) => {
        impl Work {
            /// The number that stands for this kind in a frame. [`Work::Notify`] is never sent to
            /// another node, and gets a number that no node accepts.
            #[inline]
            fn to_wire(self) -> u8 {
                match self {
                    $(Work::$work => $number,)*
                    Work::Notify => u8::MAX,
                }
            }

            /// The inverse of [`to_wire`](Self::to_wire).
            #[inline]
            fn from_wire(number: u8) -> Option<Work> {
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
            Work::Claim | Work::Watch | Work::Tasks | Work::Backup => {
                Op::Serial(Serial::decode(request.work, words))
            }
            Work::Replicate => Op::Replicate(first),
            Work::Notify => Op::Event(first),
        }
    }
}

impl Kind {
    fn from_wire(tag: u8) -> Option<Kind> {
        use Kind::{Census, Cleanup, Entities, Files, History, IdentifiedTasks, SensitiveClaim};
        let all = [
            Kind::Atomic,
            Census,
            Cleanup,
            Entities,
            Files,
            History,
            IdentifiedTasks,
            SensitiveClaim,
        ];
        all.into_iter().find(|kind| *kind as u8 == tag)
    }

    /// How requests of this kind are routed and queued.
    fn work(self) -> Work {
        match self {
            Kind::Census | Kind::Cleanup | Kind::IdentifiedTasks => Work::Tasks,
            Kind::Entities | Kind::Files | Kind::History => Work::Backup,
            Kind::SensitiveClaim => Work::Claim,
            Kind::Atomic => Work::Watch,
        }
    }
}

#[doc(hidden)]
impl Request {
    /// The number that stands for the request's operation in a frame.
    #[inline]
    pub fn wire_tag(&self) -> u8 {
        (self.words.kind()).map_or(self.work.to_wire(), |kind| kind as u8)
    }

    /// Sets the operation of a request that has its arguments. `None` if the tag is unknown.
    #[inline]
    pub fn set_wire_tag(&mut self, tag: u8) -> Option<()> {
        self.work = Work::from_wire(tag).or_else(|| {
            let kind = Kind::from_wire(tag)?;
            self.words.set_kind(kind);
            Some(kind.work())
        })?;
        Some(())
    }
}

impl<'a> Serial<'a> {
    /// The fields of a request for this operation. Calls `level` only if they depend on it.
    pub fn encode(self, level: impl FnOnce() -> FeatureLevel) -> (Work, CommandArgs) {
        let plain = |work, argument: &[u8]| (work, CommandArgs::copy([argument]));
        let tagged = |kind: Kind, argument: &[u8]| {
            if level() < FeatureLevel::V4 {
                return (kind.work(), legacy::encode_kind(kind, argument));
            }
            let mut words = CommandArgs::copy([argument]);
            words.set_kind(kind);
            (kind.work(), words)
        };
        match self {
            Serial::Claim {
                reply,
                is_sensitive: false,
            } => plain(Work::Claim, reply),
            Serial::Claim { reply, .. } => tagged(Kind::SensitiveClaim, reply),
            Serial::Watch { key } => plain(Work::Watch, key),
            Serial::Tasks(request, None) => plain(Work::Tasks, request),
            Serial::Tasks(request, Some(delay_ms)) => (
                Work::Tasks,
                CommandArgs::copy([request, &encode(&delay_ms)]),
            ),
            Serial::IdentifiedTasks(request) => tagged(Kind::IdentifiedTasks, request),
            Serial::Entities(request) => tagged(Kind::Entities, request),
            Serial::Atomic(request) => tagged(Kind::Atomic, request),
            Serial::Census => tagged(Kind::Census, b""),
            Serial::Cleanup(step) => tagged(Kind::Cleanup, step),
            Serial::Backup(request) => plain(Work::Backup, request),
            Serial::Files(request) => tagged(Kind::Files, request),
            Serial::History(request) => tagged(Kind::History, request),
        }
    }

    fn decode(work: Work, words: &'a CommandArgs) -> Serial<'a> {
        let first = words.get(0);
        let claim = |reply, is_sensitive| Serial::Claim {
            reply,
            is_sensitive,
        };
        let tagged = words.kind().map(|kind| (kind, first));
        match (tagged.or_else(|| legacy::decode_kind(work, words)), work) {
            (Some((Kind::Entities, request)), _) => Serial::Entities(request),
            (Some((Kind::Atomic, request)), _) => Serial::Atomic(request),
            (Some((Kind::Census, _)), _) => Serial::Census,
            (Some((Kind::Cleanup, step)), _) => Serial::Cleanup(step),
            (Some((Kind::Files, request)), _) => Serial::Files(request),
            (Some((Kind::History, request)), _) => Serial::History(request),
            (Some((Kind::IdentifiedTasks, request)), _) => Serial::IdentifiedTasks(request),
            (Some((Kind::SensitiveClaim, reply)), _) => claim(reply, true),
            (None, Work::Claim) => claim(first, false),
            (None, Work::Watch) => Serial::Watch { key: first },
            (None, Work::Backup) => Serial::Backup(first),
            (None, _) => Serial::Tasks(first, decode(words.get(1))),
        }
    }
}

#[inline]
pub(crate) fn invocation(name: &[u8], has_token: bool) -> Invocation<'_> {
    let (body, origin) = match name {
        [legacy::ORIGIN | TRIGGER | CHAINED, ..] => (Body::Command, Some(EncodedOrigin(name))),
        [TRANSACTION, rest @ ..] => (Body::Transaction(EncodedTransaction(rest)), None),
        [VISIT, rest @ ..] => (Body::Visit(rest), None),
        _ => (Body::Command, None),
    };
    Invocation {
        body,
        origin,
        has_token,
    }
}

pub(crate) fn marked<'a>(
    marker: u8,
    encoded: &[u8],
    args: impl Iterator<Item = &'a [u8]>,
) -> CommandArgs {
    let name = [&[marker], encoded].concat();
    let mut words = vec![name.as_slice()];
    for arg in args {
        words.push(arg);
    }
    CommandArgs::copy(words)
}

impl Trigger {
    /// Builds the argument list of a command with this trigger, for a cluster that is at `level`
    /// or higher. A task's chain needs level 4.
    pub fn words<'a>(
        self,
        level: FeatureLevel,
        chain: Option<Chain>,
        args: impl Iterator<Item = &'a [u8]>,
    ) -> CommandArgs {
        match (chain, legacy::encode_origin(self, level)) {
            (Some(chain), _) => marked(CHAINED, &encode(&(chain, self)), args),
            (None, Some(origin)) => marked(legacy::ORIGIN, &origin, args),
            (None, None) => marked(TRIGGER, &encode(&self), args),
        }
    }
}

/// An encoded [`Trigger`], with its marker.
#[derive(Clone, Copy)]
pub(crate) struct EncodedOrigin<'a>(&'a [u8]);

impl EncodedOrigin<'_> {
    pub(crate) fn chain(self) -> Option<Chain> {
        decode::<(Chain, Trigger)>(self.0.strip_prefix(&[CHAINED])?).map(|(chain, _)| chain)
    }

    pub(crate) fn decode(self) -> Option<Trigger> {
        match self.0.split_first()? {
            (&TRIGGER, encoded) => decode(encoded),
            (&CHAINED, encoded) => decode::<(Chain, Trigger)>(encoded).map(|(_, trigger)| trigger),
            (_, encoded) => legacy::decode_origin(encoded),
        }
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

/// A reply to a command with a [`Trigger`], when it also tells the sender something.
#[doc(hidden)]
#[derive(Debug, PartialEq, Eq)]
pub enum Annotated<'a> {
    /// The command waits for at most this many milliseconds. It may give other arguments for its
    /// later runs.
    Waits(u64, Option<Vec<Vec<u8>>>),
    /// The reply to the read of a live query is the same for every user.
    Shared(&'a [u8]),
    /// The time of the receiver's history, and the reply to a task's command.
    Timed(u64, &'a [u8]),
}

impl Annotated<'_> {
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            Annotated::Waits(timeout_ms, args) => {
                let args = args.as_ref().map(encode).unwrap_or_default();
                [WAITS, &timeout_ms.to_le_bytes(), &args].concat()
            }
            Annotated::Shared(reply) => [SHARED, reply].concat(),
            Annotated::Timed(time_ms, reply) => [TIMED, &time_ms.to_le_bytes(), reply].concat(),
        }
    }

    /// Returns `None` for a plain reply.
    pub fn decode(reply: &[u8]) -> Option<Annotated<'_>> {
        let (tag, rest) = reply.split_at_checked(2)?;
        Some(match (tag, rest.split_first_chunk()) {
            (WAITS, Some((ms, args))) => Annotated::Waits(u64::from_le_bytes(*ms), decode(args)),
            (SHARED, _) => Annotated::Shared(rest),
            (TIMED, Some((ms, reply))) => Annotated::Timed(u64::from_le_bytes(*ms), reply),
            _ => return None,
        })
    }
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
    use vnode_replica::Watcher;
    use vnode_replica::tasks::{Cause, Ticket};

    use super::*;

    #[test]
    fn triggers_have_a_fixed_encoding() {
        let ticket = Ticket {
            stream: 1,
            seq: 2,
            nonce: 3,
            attempt: 4,
        };
        let [v2, v3, v4] = [FeatureLevel::V2, FeatureLevel::V3, FeatureLevel::V4];
        for (level, trigger, name) in [
            (v2, Trigger::Waiter(Watcher::EVERY), &[0xff, 0][..]),
            (v3, Trigger::Waiter(Watcher::EVERY), &[0xfd, 0, 0]),
            (v2, Trigger::Message(None, None), &[0xff, 2, 0]),
            (v3, Trigger::Message(None, Some(Cause(7))), &[0xff, 2, 0, 7]),
            (
                v4,
                Trigger::Message(None, Some(Cause(7))),
                &[0xfd, 2, 0, 1, 7],
            ),
            (
                v3,
                Trigger::Step(ticket, Cause(5)),
                &[0xfd, 3, 1, 2, 3, 4, 5],
            ),
            (v3, Trigger::Query(Watcher::EVERY), &[0xfd, 4, 0]),
            (v4, Trigger::Withdrawal(ticket), &[0xfd, 5, 1, 2, 3, 4]),
            (
                v4,
                Trigger::Child(
                    ticket,
                    Cause(5),
                    vnode_workflow::Ancestor {
                        started_ms: 6,
                        generations: 7,
                    },
                ),
                &[0xfd, 6, 1, 2, 3, 4, 5, 6, 7],
            ),
        ] {
            assert_eq!(trigger.words(level, None, [].into_iter()).get(0), name);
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
    fn transactions_and_user_names_and_replies_round_trip_in_the_released_wire_format() {
        let words = Transaction::default().words(&CommandArgs::copy([&b"GET"[..], b"k"]));
        assert!(words.iter().eq([&[0xfe, 0, 0][..], b"k"]));
        let body = invocation(words.get(0), false).body;
        assert!(matches!(body, Body::Transaction(encoded) if encoded.decode().is_ok()));
        assert!(invocation(b"GET", false).is_plain());
        assert_eq!(attach("KEYS", Some(&"ann".into())), "KEYS ann");
        assert_eq!(detach("KEYS ann"), ("KEYS", Some("ann".into())));
        for (reply, bytes) in [
            (Annotated::Waits(5, None), &b"+\r\x05\0\0\0\0\0\0\0"[..]),
            (Annotated::Shared(b"x"), b"+\nx"),
            (Annotated::Timed(5, b"x"), b"+\t\x05\0\0\0\0\0\0\0x"),
        ] {
            assert_eq!(Annotated::decode(bytes).unwrap(), reply);
            assert_eq!(reply.encode(), bytes);
        }
        assert_eq!(legacy::timeout_of_wait(b"+\r\x05\0\0\0\0\0\0\0"), Some(5));
    }
}
