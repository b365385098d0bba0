//! Extends a quorum read to all rows of a command's tag, including rows that the command does not
//! declare.
//!
//! Only the typed interface can access undeclared rows. Before a command runs through that
//! interface, the replicas compare their [digests](vnode_replica::Replica::tag_digest) of the whole
//! tag, in addition to the command's keys.

use vnode_protocol::descriptor::CommandKind;
use vnode_wasm::Refusal;

use crate::Vnode;
use crate::args::CommandArgs;
use crate::request::{Request, Work};

/// The coordinating replica's digest of a command's tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagDigest {
    /// The hash that the tag's rows share.
    pub hash: u64,
    /// The coordinating replica's actor id. Writes by this actor are left out of the digest.
    pub actor: u64,
    /// The digest of the tag's rows; 0 if only the coordinating replica has written to the tag.
    pub digest: u64,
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

/// Decodes the tag [`query`] in a fetch request's arguments. Yields each tag's hash and actor.
pub(crate) fn queried(words: &CommandArgs) -> impl Iterator<Item = (u64, u64)> {
    let mut fields = numbers(match words.len() % 2 {
        1 => words.get(words.len() - 1),
        _ => &[],
    });
    std::iter::from_fn(move || fields.next().zip(fields.next()))
}

impl Vnode {
    /// Whether a command needs a quorum read before it runs.
    pub(crate) fn has_read_quorum(&self, request: &Request) -> bool {
        let spec = self.guest_version.command(request.command);
        matches!(request.work, Work::Command | Work::Look)
            && request.consistency.looks()
            && spec.is_some_and(|spec| {
                spec.looks() && matches!(spec.kind, CommandKind::Read | CommandKind::Write)
            })
    }

    /// Whether a command's quorum read must cover all rows of its tag, because the command uses the
    /// typed interface.
    pub(crate) fn covers_tag(&self, request: &Request) -> bool {
        self.runs_typed(request) && self.has_read_quorum(request)
    }

    /// Returns this replica's digest of the command's tag, if the quorum read must cover the whole
    /// tag. The tag is that of the command's first key. Also sets [`alone`](Request::alone) in that
    /// case, to record that the tag was covered.
    pub(crate) fn tag_digest(
        &mut self,
        request: &mut Request,
    ) -> Result<Option<TagDigest>, Refusal> {
        if !self.covers_tag(request) {
            return Ok(None);
        }
        request.alone = true;
        let Some(replica) = self.replica() else {
            return Ok(None);
        };
        let (hash, actor) = (request.hash, replica.actor());
        let digest = replica.tag_digest(hash, actor)?;
        Ok(Some(TagDigest {
            hash,
            actor,
            digest,
        }))
    }
}
