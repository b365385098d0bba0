//! Decides which commands a nearly full link to another node still accepts.
//!
//! The last eighth of a link's capacity is a reserve, of which each service and each tag gets only
//! a share. A flood therefore gets `BUSY` while other commands still reach the node.

use std::collections::BTreeMap;

use vnode::request::Request;

use crate::peer::frame;

/// A link's capacity, in units. A unit is one pending command or `UNIT_BYTES` of unsent data.
const CAPACITY: usize = frame::PLACES;
const UNIT_BYTES: usize = 1024;
const RESERVE: usize = CAPACITY / 8;
const SERVICE_SHARE: usize = RESERVE / 4;
const TAG_SHARE: usize = RESERVE / 64;

/// The units that each service and tag has taken since the link last had its whole reserve.
#[derive(Default)]
pub(super) struct Admission {
    services: BTreeMap<u16, usize>,
    tags: BTreeMap<(u16, u64), usize>,
}

impl Admission {
    /// Whether a link with that many pending commands and unsent bytes accepts `request`.
    #[inline]
    pub(super) fn admit(&mut self, request: &Request, pending: usize, unsent_bytes: usize) -> bool {
        let load = pending.max(unsent_bytes / UNIT_BYTES);
        if load >= CAPACITY - RESERVE {
            // Replication is not limited to a share: it completes commands that have already run.
            return load < CAPACITY && (!request.work.is_named() || self.take_share(request));
        }
        if !self.services.is_empty() {
            *self = Admission::default();
        }
        true
    }

    #[cold]
    fn take_share(&mut self, request: &Request) -> bool {
        let service = self.services.entry(request.service).or_default();
        if *service >= SERVICE_SHARE {
            return false;
        }
        let tag = (self.tags.entry((request.service, request.hash))).or_default();
        if *tag >= TAG_SHARE {
            return false;
        }
        let units = 1 + request.words.bytes() / UNIT_BYTES;
        *service += units;
        *tag += units;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::cell::tests::request;

    /// Offers a command for each hash to a link that answers none. Returns how many it accepted.
    fn offer(
        link: &mut (Admission, usize),
        service: u16,
        hashes: impl Iterator<Item = u64>,
    ) -> usize {
        let (before, mut request) = (link.1, request(0));
        for hash in hashes {
            (request.service, request.hash) = (service, hash);
            link.1 += usize::from(link.0.admit(&request, link.1, 0));
        }
        link.1 - before
    }

    #[test]
    fn a_flood_of_one_tag_or_service_leaves_room_for_the_others() {
        let (mut link, flood) = Default::default();
        let hot = std::iter::repeat_n(flood, 2 * CAPACITY);
        assert_eq!(offer(&mut link, 0, hot), CAPACITY - RESERVE + TAG_SHARE);
        assert_eq!(offer(&mut link, 0, 1..11), 10);
        assert_eq!(offer(&mut link, 1, 0..100_000), SERVICE_SHARE);
        assert_eq!(offer(&mut link, 2, 0..10), 10);
    }

    #[test]
    fn shares_are_restored_once_the_reserve_is_free() {
        let mut link = (Admission::default(), CAPACITY - RESERVE);
        let hot = || std::iter::repeat_n(7, 1000);
        assert_eq!(offer(&mut link, 0, hot()), TAG_SHARE);
        link.1 = CAPACITY - RESERVE - 1;
        assert_eq!(offer(&mut link, 0, hot()), 1 + TAG_SHARE);
        assert!(!link.0.admit(&request(0), 0, CAPACITY * UNIT_BYTES));
    }
}
