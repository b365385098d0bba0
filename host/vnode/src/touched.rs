//! Tracks the keys used in one guest call, so that no command reads a stale value after an earlier
//! command in the same call has written the key.

use vnode_wasm::Placement;

use crate::guest_version::GuestVersion;
use crate::request::Request;

/// The hashes of the keys that a guest call reads and writes, used to detect conflicts between its
/// commands. A hash collision is harmless: it only causes an extra guest call.
#[derive(Default)]
pub(crate) struct Touched {
    read: Vec<u64>,
    written: Vec<u64>,
}

/// How a command conflicts with earlier commands in the guest call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// No conflict.
    None,
    /// The command overwrites a key without reading it, so an earlier command's write to that key
    /// is dropped.
    Replaced,
    /// The command must wait for the next guest call, because it conflicts with an earlier command
    /// in this call. Either it would miss the earlier command's write to one of its keys, or it
    /// writes a key that the earlier command reads.
    MustWait,
}

impl Touched {
    pub(crate) fn clear(&mut self) {
        self.read.clear();
        self.written.clear();
    }

    /// Records a command's keys and returns how it conflicts with earlier commands. Records nothing
    /// if the command must wait for the next guest call.
    pub(crate) fn add(
        &mut self,
        guest_version: &GuestVersion,
        placement: &Placement,
        request: &Request,
    ) -> Conflict {
        let Some(spec) = guest_version.command(request.command) else {
            return Conflict::None;
        };
        let words = request.words.len();
        let keys = spec.key_positions(words).enumerate();
        let hashes = keys
            .map(|(nth, position)| request.hash_of(nth, request.words.get(position), placement));
        let writes = spec.writes();
        // Check for conflicts only with the keys of earlier commands, because a command may name
        // the same key twice.
        let (read, written) = (self.read.len(), self.written.len());
        let is_in =
            |hashes: &[u64], earlier, hash| hashes.iter().take(earlier).any(|other| *other == hash);
        let mut conflict = Conflict::None;
        for hash in hashes {
            let replaces = is_in(&self.written, written, hash);
            if replaces && !(writes && spec.blind) || writes && is_in(&self.read, read, hash) {
                self.read.truncate(read);
                self.written.truncate(written);
                return Conflict::MustWait;
            }
            if replaces {
                conflict = Conflict::Replaced;
            } else if writes {
                self.written.push(hash);
            } else {
                self.read.push(hash);
            }
        }
        conflict
    }
}
