//! Which keys the commands of one call touch, so that no command sees a value from before another one's write.

use vnode_wasm::Placement;

use super::guest_version::GuestVersion;
use super::request::Request;

/// Hashes of the keys of a batch. Two keys with one hash count as one key, which costs a call and nothing else.
#[derive(Default)]
pub(super) struct Touched {
    read: Vec<u64>,
    written: Vec<u64>,
}

/// What a command meets in a call that it is to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meeting {
    /// No write to its keys.
    None,
    /// An earlier write, which comes to nothing: this one replaces it without having looked.
    Replaced,
    /// An earlier write that it would not see, or a look that its own write must not come before. It waits for the next call.
    Apart,
}

impl Touched {
    pub(super) fn clear(&mut self) {
        self.read.clear();
        self.written.clear();
    }

    /// Adds a command's keys, unless it has to wait.
    pub(super) fn add(
        &mut self,
        guest_version: &GuestVersion,
        placement: &Placement,
        request: &Request,
    ) -> Meeting {
        let Some(spec) = guest_version.command(request.command) else {
            return Meeting::None;
        };
        let words = request.words.len();
        let keys = spec.key_positions(words).enumerate();
        let hashes = keys
            .map(|(nth, position)| request.hash_of(nth, request.words.get(position), placement));
        let writes = spec.writes();
        // A key may stand twice in one command: only earlier commands count.
        let (read, written) = (self.read.len(), self.written.len());
        let is_in =
            |hashes: &[u64], earlier, hash| hashes.iter().take(earlier).any(|other| *other == hash);
        let mut meeting = Meeting::None;
        for hash in hashes {
            let replaces = is_in(&self.written, written, hash);
            if replaces && !(writes && spec.blind) || writes && is_in(&self.read, read, hash) {
                self.read.truncate(read);
                self.written.truncate(written);
                return Meeting::Apart;
            }
            if replaces {
                meeting = Meeting::Replaced;
            } else if writes {
                self.written.push(hash);
            } else {
                self.read.push(hash);
            }
        }
        meeting
    }
}
