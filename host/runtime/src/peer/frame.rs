//! The wire format of data links between nodes: commands in one direction, replies in the other.
//!
//! This is the byte layout of a link with the purpose `Requests`, after the handshake.
//! Numbers are little-endian. Each frame starts with a u32 length, which excludes the length field
//! itself. One of these bodies follows:
//!
//! ```text
//! services  = 0:u8  end  count:u32  (name:text  count:u32  (command:text)*)*      the sender's services, first
//! command   = 1:u8  id:u64  epoch:u64  request:u64  now_ms:u64  hash:u64
//!             service:u16  command:u16  partition:u16  range:u16  role:u8  tag:u8  flags:u8
//!             n:u8 r:u8 w:u8 pr:u8 pw:u8 dw:u8 node_confirms:u8  timeout_ms:u32  count:u32  (word:text)*
//!             [caller:text]                                                  with flag 2; flag 1 is "traced"
//!             [trace context:25 bytes]                                       with flag 8
//!             [witness:u64]                                                  with flag 4
//!             (end  id:u64  reply:text)*                                     delegated replies, sent after it has run
//! reply     = 2:u8  id:u64  answer
//! stale     = 3:u8  id:u64  epoch:u64
//! end       = executor:u16  link:u64                                          a node's id for its end of a link
//! text      = length:u32  bytes
//! ```
//!
//! The sender chooses the id. Its upper 16 bits carry the sender's number of pending commands, and
//! whether the answer may be delayed for batching (see [`id`]). The id of a reply can also say that
//! the write was [rerouted]; older releases never set that flag, and ignore it.
//!
//! An answer is a RESP3 value, or a replica answer in the format of `vnode::replica`. If the
//! request was traced, the vnode's guest version may come first (`vnode::trace::sign`).
//!
//! A command's arguments are not copied: a [`CommandArgs`] holds ranges of the read buffer. That is
//! why these frames have a custom layout, unlike the other messages between nodes.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::request::{Consistency, Entrusted, LinkEnd, ReplyTo, Request, Work};
use vnode_protocol::trace_context::TraceContext;
use vnode_ring::{PartitionId, Role};

/// Maximum frame size in bytes: the largest request or reply, plus a header.
pub(crate) const FRAME_BYTES_MAX: usize = 1 << 30;

const SERVICES: u8 = 0;
const COMMAND: u8 = 1;
const REPLY: u8 = 2;
const STALE: u8 = 3;

const TRACED: u8 = 1;
/// Flag: the frame names the calling user. Users exist only from feature level 2, so release 0.1.0
/// never receives this flag.
const HAS_CALLER: u8 = 2;
/// Flag: the frame carries the sender's digest of the key. It is sent only from feature level 2.
const HAS_WITNESS: u8 = 4;
/// Flag: the command is part of a distributed trace. It is sent only from feature level 3.
const HAS_CONTEXT: u8 = 8;

/// A malformed frame, with the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BadFrame(&'static str);

/// A service's name and its command names, in the sender's order.
pub(crate) type ServiceNames = (String, Vec<String>);

/// A command decoded from a data link.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) id: u64,
    /// The cluster map epoch that the sender used to route the command to this node.
    pub(crate) epoch: u64,
    /// The request. Its service and command indexes are the sender's, and `reply_to` is not set
    /// yet.
    pub(crate) request: Box<Request>,
    /// The sender's digest of the command's key; see `router::witness`.
    pub(crate) witness: Option<u64>,
    /// Replies to commands that this frame's recipient had forwarded to the sender. The recipient
    /// passes these replies to its own clients after it has run this frame's command.
    pub(crate) entrusted: Vec<Entrusted>,
}

/// A frame from the node that sends commands.
#[derive(Debug)]
pub(crate) enum RequestFrame {
    Services(LinkEnd, Vec<ServiceNames>),
    Command(Command),
}

/// A response frame, sent by the node that received a forwarded command or a replication request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Answer<'a> {
    /// The reply to a command.
    Reply(u64, &'a [u8]),
    /// The command was misrouted: the node does not have the requested role for the partition. The
    /// fields are the command id and the node's epoch.
    Stale(u64, u64),
}

/// A sequence of complete frames. The arguments of their commands share one buffer.
#[derive(Debug)]
pub(crate) struct Frames(Bytes);

/// Removes the complete frames from the front of the buffer.
///
/// # Errors
/// A frame's length is over the limit. Nothing after it can be decoded.
pub(crate) fn take(buffer: &mut BytesMut) -> Result<Frames, BadFrame> {
    let mut end = 0;
    while let Some(head) = buffer.get(end..).and_then(<[u8]>::first_chunk::<4>) {
        let length = u32::from_le_bytes(*head) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(BadFrame("frame exceeds the maximum length"));
        }
        if buffer.len() - end - 4 < length {
            break;
        }
        end += 4 + length;
    }
    Ok(Frames(buffer.split_to(end).freeze()))
}

impl Frames {
    /// Decodes the frames as requests that arrived at `arrived`. Callers stop at the first error.
    pub(crate) fn requests(
        &self,
        arrived: Instant,
    ) -> impl Iterator<Item = Result<RequestFrame, BadFrame>> {
        self.read(move |reader| reader.request_frame(arrived))
    }

    /// Decodes the frames as answers. Callers stop at the first error.
    pub(crate) fn answers(&self) -> impl Iterator<Item = Result<Answer<'_>, BadFrame>> {
        self.read(Reader::answer)
    }

    fn read<'a, T: 'a>(
        &'a self,
        one: impl Fn(&mut Reader<'a>) -> Result<T, BadFrame> + 'a,
    ) -> impl Iterator<Item = Result<T, BadFrame>> + 'a {
        let bytes = &self.0;
        let mut next = 0;
        std::iter::from_fn(move || {
            let rest = bytes.get(next..)?;
            let (head, rest) = rest.split_first_chunk::<4>()?;
            let at = next + 4;
            next = at + (u32::from_le_bytes(*head) as usize).min(rest.len());
            let mut reader = Reader {
                bytes,
                at,
                end: next,
            };
            Some(one(&mut reader).and_then(|frame| match reader.rest() {
                [] => Ok(frame),
                _ => Err(BadFrame("frame has trailing bytes after its last field")),
            }))
        })
    }
}

/// How many bytes are missing from the first frame in the buffer; at least 1.
pub(crate) fn missing_bytes(buffer: &[u8]) -> usize {
    let whole = buffer
        .first_chunk::<4>()
        .map_or(4, |head| u32::from_le_bytes(*head) as usize + 4);
    whole.saturating_sub(buffer.len()).max(1)
}

/// Reads the fields of one frame. The frame ends at offset `end`.
struct Reader<'a> {
    bytes: &'a Bytes,
    at: usize,
    end: usize,
}

impl<'a> Reader<'a> {
    fn request_frame(&mut self, arrived: Instant) -> Result<RequestFrame, BadFrame> {
        match self.array()? {
            [SERVICES] => {
                let end = self.link_end()?;
                let count = self.count()?;
                let mut services = Vec::new();
                for _ in 0..count {
                    let name = self.str()?.to_owned();
                    let commands = self.count()?;
                    let commands = (0..commands)
                        .map(|_| self.str().map(str::to_owned))
                        .collect::<Result<_, _>>()?;
                    services.push((name, commands));
                }
                Ok(RequestFrame::Services(end, services))
            }
            [COMMAND] => Ok(RequestFrame::Command(self.command(arrived)?)),
            _ => Err(BadFrame(
                "unexpected frame type; expected a command or a service list",
            )),
        }
    }

    fn answer(&mut self) -> Result<Answer<'a>, BadFrame> {
        match self.array()? {
            [REPLY] => {
                let [id] = self.u64s()?;
                let reply = self.rest();
                self.at = self.end;
                Ok(Answer::Reply(id, reply))
            }
            [STALE] => {
                let [id, epoch] = self.u64s()?;
                Ok(Answer::Stale(id, epoch))
            }
            _ => Err(BadFrame("unexpected frame type; expected a reply")),
        }
    }

    fn command(&mut self, arrived: Instant) -> Result<Command, BadFrame> {
        let [id, epoch, request, now_ms, hash] = self.u64s()?;
        let [service, command, partition, range] = self.u16s()?;
        let role = match self.array()? {
            [0] => Role::Primary,
            [1] => Role::Fallback,
            _ => return Err(BadFrame("unknown role in a command frame")),
        };
        let [tag, flags] = self.array()?;
        let traced = flags & TRACED != 0;
        let mut request = Box::new(Request {
            service,
            work: Work::Command,
            command,
            partition: PartitionId::from_id(partition),
            range: PartitionId::from_id(range),
            hash,
            consistency: self.consistency()?,
            words: self.words(flags)?,
            now_ms,
            id: request,
            // A traced command runs unbatched, because a batched guest call does not report which
            // guest version ran it.
            alone: traced,
            role,
            trace: traced.then(Box::default),
            tries: 0,
            arrived,
            reply_to: ReplyTo::Nobody,
        });
        (request.set_wire_tag(tag)).ok_or(BadFrame("unknown request type in a command frame"))?;
        let witness = (flags & HAS_WITNESS != 0)
            .then(|| self.array())
            .transpose()?;
        Ok(Command {
            id,
            epoch,
            request,
            witness: witness.map(u64::from_le_bytes),
            entrusted: self.entrusted()?,
        })
    }

    fn link_end(&mut self) -> Result<LinkEnd, BadFrame> {
        let [executor] = self.u16s()?;
        let [link] = self.u64s()?;
        Ok(LinkEnd { executor, link })
    }

    fn entrusted(&mut self) -> Result<Vec<Entrusted>, BadFrame> {
        let mut entrusted = Vec::new();
        while !self.rest().is_empty() {
            let end = self.link_end()?;
            let [id] = self.u64s()?;
            let reply = self.text()?;
            let reply = self.bytes.slice(reply);
            entrusted.push(Entrusted { end, id, reply });
        }
        Ok(entrusted)
    }

    fn consistency(&mut self) -> Result<Consistency, BadFrame> {
        let [n, r, w, pr, pw, dw, node_confirms] = self.array()?;
        Ok(Consistency {
            n,
            r,
            w,
            pr,
            pw,
            dw,
            node_confirms,
            timeout_ms: u32::from_le_bytes(self.array()?),
        })
    }

    fn words(&mut self, flags: u8) -> Result<CommandArgs, BadFrame> {
        let count = self.count()?;
        let mut words = CommandArgs::new(self.bytes.clone(), &[]);
        for _ in 0..count {
            words.push(self.text()?);
        }
        if flags & HAS_CALLER != 0 {
            words = words.sent_by(Some(&self.str()?.into()));
        }
        if flags & HAS_CONTEXT != 0 {
            words.set_trace(TraceContext::from_bytes(self.array()?));
        }
        Ok(words)
    }

    /// Reads an item count, and checks it against the remaining bytes (at least four per item).
    fn count(&mut self) -> Result<usize, BadFrame> {
        let count = u32::from_le_bytes(self.array()?) as usize;
        if count > self.rest().len() / 4 {
            return Err(BadFrame("item count exceeds the frame's length"));
        }
        Ok(count)
    }

    fn text(&mut self) -> Result<Range<usize>, BadFrame> {
        let length = u32::from_le_bytes(self.array()?) as usize;
        let end = self.at.saturating_add(length);
        if end > self.end {
            return Err(BadFrame("string length exceeds the frame's length"));
        }
        let range = self.at..end;
        self.at = end;
        Ok(range)
    }

    fn str(&mut self) -> Result<&'a str, BadFrame> {
        let range = self.text()?;
        let bytes = self.bytes.get(range).unwrap_or_default();
        std::str::from_utf8(bytes).map_err(|_| BadFrame("a name in the frame is not valid UTF-8"))
    }

    fn u64s<const N: usize>(&mut self) -> Result<[u64; N], BadFrame> {
        self.arrays().map(|all| all.map(u64::from_le_bytes))
    }

    fn u16s<const N: usize>(&mut self) -> Result<[u16; N], BadFrame> {
        self.arrays().map(|all| all.map(u16::from_le_bytes))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BadFrame> {
        let [array] = self.arrays()?;
        Ok(array)
    }

    /// Reads several arrays with one bounds check.
    fn arrays<const N: usize, const COUNT: usize>(&mut self) -> Result<[[u8; N]; COUNT], BadFrame> {
        let (arrays, _) = self.rest().as_chunks();
        let arrays = arrays.first_chunk();
        let arrays = arrays.ok_or(BadFrame("frame is truncated"))?;
        self.at += N * COUNT;
        Ok(*arrays)
    }

    fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..self.end).unwrap_or_default()
    }
}

/// Appends one frame: its length, its `kind`, and then the fields that `write` produces.
fn frame(out: &mut Vec<u8>, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    out.push(kind);
    write(out);
    // The frame's length always fits in a `u32`, because requests and replies are far smaller than
    // 4 GiB.
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    if let Some(place) = out.get_mut(start..start + 4) {
        place.copy_from_slice(&length.to_le_bytes());
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_count(out, text.len());
    out.extend_from_slice(text);
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend(u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

fn put_end(out: &mut Vec<u8>, end: LinkEnd) {
    out.extend_from_slice(&end.executor.to_le_bytes());
    out.extend_from_slice(&end.link.to_le_bytes());
}

/// Appends the sender's services and the id of its end of the link.
pub(crate) fn put_services(out: &mut Vec<u8>, end: LinkEnd, services: &[ServiceNames]) {
    frame(out, SERVICES, |out| {
        put_end(out, end);
        put_count(out, services.len());
        for (name, commands) in services {
            put_text(out, name.as_bytes());
            put_count(out, commands.len());
            for command in commands {
                put_text(out, command.as_bytes());
            }
        }
    });
}

/// Maximum number of pending commands on one link.
pub(crate) const PLACES: usize = 1 << 16;

/// Flag in a command id: the answer may be delayed briefly, to be batched with others.
const PATIENT: u64 = 1 << 63;
/// Flag in the id of a reply: the node has passed the write on to another replica. In the id of a
/// command from an older release, this bit is part of the number of pending commands.
const REROUTED: u64 = 1 << 62;

/// Packs four fields into the id of a forwarded command: its slot in the sender's table, a sequence
/// number that detects slot reuse, the number of pending commands, and a flag that allows a delayed
/// reply.
pub(crate) fn id(place: usize, nth: u32, waiting: usize, patient: bool) -> u64 {
    let waiting = (waiting as u64).min(0x3fff);
    let patient = if patient { PATIENT } else { 0 };
    patient | (waiting << 48) | (u64::from(nth) << 16) | (place as u64 & 0xffff)
}

/// The slot and the sequence number in a command id.
#[allow(
    clippy::cast_possible_truncation,
    reason = "the cast drops only bits that belong to other fields of the command id"
)]
pub(crate) fn place(id: u64) -> (usize, u32) {
    ((id & 0xffff) as usize, (id >> 16) as u32)
}

/// Extracts from a command id how many commands the sender had pending when it sent the command.
pub(crate) fn waiting(id: u64) -> usize {
    usize::from((id >> 48) as u16 & 0x7fff)
}

/// Returns the command id with the `PATIENT` flag set, which allows the answer to be delayed for
/// batching.
pub(crate) fn patiently(id: u64) -> u64 {
    id | PATIENT
}

/// Returns the id for the reply to a write that this node has passed on to another replica.
pub(crate) fn rerouted(id: u64) -> u64 {
    id | REROUTED
}

/// Whether the id of a reply says that the write was passed on to another replica.
pub(crate) fn is_rerouted(id: u64) -> bool {
    id & REROUTED != 0
}

/// Whether the answer may be delayed briefly, to be batched with others.
pub(crate) fn is_patient(id: u64) -> bool {
    id & PATIENT != 0
}

/// Appends a frame that carries a command with this `id`. The frame also carries the client replies
/// (`entrusted`) that the peer must send once it has run the command.
pub(crate) fn put_command(
    out: &mut Vec<u8>,
    id: u64,
    epoch: u64,
    request: &Request,
    (witness, entrusted): (Option<u64>, &[Entrusted]),
) {
    frame(out, COMMAND, |out| {
        let numbers = [id, epoch, request.id, request.now_ms, request.hash];
        out.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        let (partition, range) = (request.partition.id(), request.range.id());
        let numbers = [request.service, request.command, partition, range];
        out.extend_from_slice(numbers.map(u16::to_le_bytes).as_flattened());
        let role = match request.role {
            Role::Primary => 0,
            Role::Fallback => 1,
        };
        let (caller, context) = (request.words.caller(), request.words.trace());
        let flags = request.trace.as_ref().map_or(0, |_| TRACED)
            | caller.map_or(0, |_| HAS_CALLER)
            | context.map_or(0, |_| HAS_CONTEXT)
            | witness.map_or(0, |_| HAS_WITNESS);
        out.extend_from_slice(&[role, request.wire_tag(), flags]);
        let of = request.consistency;
        out.extend_from_slice(&[of.n, of.r, of.w, of.pr, of.pw, of.dw, of.node_confirms]);
        out.extend_from_slice(&of.timeout_ms.to_le_bytes());
        put_count(out, request.words.len());
        for word in request.words.iter() {
            put_text(out, word);
        }
        if let Some(caller) = caller {
            put_text(out, caller.as_bytes());
        }
        if let Some(context) = context {
            out.extend_from_slice(&context.to_bytes());
        }
        out.extend(witness.into_iter().flat_map(u64::to_le_bytes));
        for Entrusted { end, id, reply } in entrusted {
            put_end(out, *end);
            out.extend_from_slice(&id.to_le_bytes());
            put_text(out, reply);
        }
    });
}

/// Appends the reply to the command with this id.
pub(crate) fn put_reply(out: &mut Vec<u8>, id: u64, reply: &[u8]) {
    frame(out, REPLY, |out| {
        out.extend(id.to_le_bytes());
        out.extend_from_slice(reply);
    });
}

/// Appends a response saying that the command with this id went to the wrong node.
pub(crate) fn put_stale(out: &mut Vec<u8>, id: u64, epoch: u64) {
    frame(out, STALE, |out| {
        out.extend(id.to_le_bytes());
        out.extend(epoch.to_le_bytes());
    });
}

#[cfg(test)]
mod golden;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn request(words: &[Vec<u8>], role: Role, numbers: [u64; 3]) -> Box<Request> {
        let [id, now_ms, hash] = numbers;
        Box::new(Request {
            service: 3,
            command: 1,
            partition: PartitionId::from_id(17),
            range: PartitionId::from_id(16),
            hash,
            words: CommandArgs::copy(words.iter().map(Vec::as_slice)),
            now_ms,
            id,
            alone: false,
            role,
            work: Work::Merge,
            consistency: Consistency {
                n: 3,
                r: 2,
                w: 1,
                pr: 4,
                pw: 5,
                dw: 6,
                node_confirms: 7,
                timeout_ms: 1234,
            },
            trace: None,
            tries: 0,
            arrived: Instant::now(),
            reply_to: ReplyTo::Peer {
                executor: 0,
                link: 0,
                id: 0,
            },
        })
    }

    /// Decodes frames from input that arrives in chunks of this length.
    fn in_chunks(bytes: &[u8], chunk: usize) -> Vec<Frames> {
        let mut buffer = BytesMut::new();
        let take = |part| {
            buffer.extend_from_slice(part);
            take(&mut buffer).unwrap()
        };
        bytes.chunks(chunk).map(take).collect()
    }

    #[test]
    fn command_id_encoding_preserves_the_slot_the_sequence_number_and_the_pending_count() {
        for (at, nth, count) in [(0, 0, 1), (PLACES - 1, u32::MAX, 5), (7, 9, 16_383)] {
            for patient in [false, true] {
                let name = id(at, nth, count, patient);
                assert_eq!((place(name), waiting(name)), ((at, nth), count));
                assert_eq!(is_patient(name), patient);
                assert!(!is_rerouted(name) && is_rerouted(rerouted(name)));
                assert_eq!(place(rerouted(name)), (at, nth));
            }
        }
        assert_eq!(waiting(id(1, 1, 70_000, true)), 16_383);
    }

    proptest! {
        /// Frames survive a round trip, however the input is split.
        #[test]
        fn frames_round_trip_however_the_input_is_split(
            words in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..50), 0..10),
            reply in prop::collection::vec(any::<u8>(), 0..100),
            numbers in any::<[u64; 3]>(),
            left in prop::collection::vec((any::<(u16, u64, u64)>(), prop::collection::vec(any::<u8>(), 0..9)), 0..3),
            fallback in any::<bool>(),
            witness in any::<Option<u64>>(),
            chunk in 1_usize..40,
        ) {
            let role = if fallback { Role::Fallback } else { Role::Primary };
            let request = request(&words, role, numbers);
            let services = vec![("kv".to_owned(), vec!["GET".to_owned(), "SET".to_owned()])];
            let mut bytes = Vec::new();
            let end = LinkEnd { executor: 3, link: 1 << 40 };
            let entrusted = left.into_iter().map(|((executor, link, id), reply)| Entrusted {
                end: LinkEnd { executor, link },
                id,
                reply: reply.into(),
            });
            let entrusted: Vec<Entrusted> = entrusted.collect();
            put_services(&mut bytes, end, &services);
            put_command(&mut bytes, 5, 9, &request, (witness, &entrusted));
            let mut answers = Vec::new();
            put_reply(&mut answers, 6, &reply);
            put_stale(&mut answers, 7, 12);
            let (came, taken) = (Instant::now(), in_chunks(&bytes, chunk));
            let requests: Result<Vec<_>, _> = taken.iter().flat_map(|frames| frames.requests(came)).collect();
            let requests = requests.unwrap();
            let [RequestFrame::Services(of, named), RequestFrame::Command(command)] = &requests[..] else { panic!("{requests:?}") };
            prop_assert_eq!((of, named), (&end, &services));
            prop_assert_eq!((command.id, command.epoch, command.witness), (5, 9, witness));
            let read = &command.request;
            prop_assert_eq!([read.id, read.now_ms, read.hash], numbers);
            prop_assert_eq!((read.service, read.command), (3, 1));
            prop_assert_eq!((read.partition, read.range), (PartitionId::from_id(17), PartitionId::from_id(16)));
            prop_assert_eq!((read.role, read.arrived), (role, came));
            prop_assert_eq!((read.work, read.consistency), (request.work, request.consistency));
            prop_assert!(read.words.iter().eq(words.iter().map(Vec::as_slice)));
            prop_assert_eq!(&command.entrusted, &entrusted);
            let taken = in_chunks(&answers, chunk);
            let answered: Result<Vec<_>, _> = taken.iter().flat_map(Frames::answers).collect();
            prop_assert_eq!(answered.unwrap(), [Answer::Reply(6, &reply), Answer::Stale(7, 12)]);
        }

        /// Arbitrary input must not cause a panic, or an allocation for more data than the input
        /// holds.
        #[test]
        fn frame_decoder_never_panics_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut framed = BytesMut::from(&u32::try_from(bytes.len()).unwrap().to_le_bytes()[..]);
            framed.extend_from_slice(&bytes);
            for mut buffer in [framed, BytesMut::from(&bytes[..])] {
                if let Ok(frames) = take(&mut buffer) {
                    frames.requests(Instant::now()).take_while(Result::is_ok).for_each(drop);
                    frames.answers().take_while(Result::is_ok).for_each(drop);
                }
            }
        }
    }

    #[test]
    fn request_and_response_frame_decoders_reject_each_others_frames() {
        let (mut requests, mut answered) = (Vec::new(), Vec::new());
        put_services(&mut requests, LinkEnd::default(), &[]);
        put_stale(&mut answered, 1, 2);
        let whole = |bytes: &[u8]| take(&mut bytes.into()).unwrap();
        assert!(whole(&requests).answers().next().unwrap().is_err());
        assert!(
            whole(&answered)
                .requests(Instant::now())
                .next()
                .unwrap()
                .is_err()
        );
    }

    #[test]
    fn oversized_frame_is_rejected_from_its_length_prefix() {
        let mut buffer = BytesMut::from(&[0xff, 0xff, 0xff, 0xff][..]);
        assert!(take(&mut buffer).is_err());
    }
}
