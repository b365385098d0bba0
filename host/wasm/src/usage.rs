//! Records what a guest's result depends on, besides its arguments and its rows; see wit/usage.wit.
//!
//! The record belongs to the thread, so that it covers both versions of a guarded rollout, and a
//! guest that traps afterwards.

use std::cell::Cell;
use std::ops::BitOrAssign;

use crate::VnodeState;
use crate::imports::Scratch;
use crate::optional_exports::usage_import::Host;

thread_local! {
    static USED: Cell<Usage> = const { Cell::new(Usage::NONE) };
}

/// The inputs that some guest code has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// It has asked who its caller is.
    pub is_personal: bool,
    /// Its result must not be used again. It has used the time, a random number, a row that will
    /// expire or rows of other entities, or it has written to its log.
    pub is_volatile: bool,
    /// It has used the address of its client.
    pub has_client: bool,
    /// The headers that it has looked for.
    pub headers: HeaderSet,
}

/// A Bloom filter of the names of headers. It may contain a name that was never added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeaderSet(pub [u64; 2]);

impl HeaderSet {
    const ALL: HeaderSet = HeaderSet([u64::MAX; 2]);

    /// The set of one name, which is in lower case.
    pub fn of(name: &str) -> HeaderSet {
        // FNV-1a, whose highest bits are the best.
        let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        let hash = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        HeaderSet([1 << (hash >> 58), 1 << (hash >> 52 & 63)])
    }

    /// Whether the name may have been added.
    pub fn may_contain(self, name: &str) -> bool {
        let ([first, second], [one, other]) = (self.0, HeaderSet::of(name).0);
        first & one != 0 && second & other != 0
    }
}

impl Usage {
    /// Nothing is used.
    pub const NONE: Usage = Usage {
        is_personal: false,
        is_volatile: false,
        has_client: false,
        headers: HeaderSet([0; 2]),
    };
    /// Only the caller is used.
    pub const PERSONAL: Usage = Usage {
        is_personal: true,
        ..Usage::NONE
    };
    /// The result must not be used again.
    pub const VOLATILE: Usage = Usage {
        is_volatile: true,
        ..Usage::NONE
    };
}

impl BitOrAssign for Usage {
    fn bitor_assign(&mut self, other: Usage) {
        self.is_personal |= other.is_personal;
        self.is_volatile |= other.is_volatile;
        self.has_client |= other.has_client;
        let ([first, second], [one, other]) = (self.headers.0, other.headers.0);
        self.headers = HeaderSet([first | one, second | other]);
    }
}

/// Calls `run`, and also returns what guests have used meanwhile. Calls may be nested.
pub fn watch<T>(run: impl FnOnce() -> T) -> (T, Usage) {
    let outer = USED.replace(Usage::NONE);
    let (result, used) = (run(), USED.get());
    note(outer);
    (result, used)
}

/// Adds to what the running guest has used.
#[inline]
pub fn note(more: Usage) {
    let mut used = USED.get();
    used |= more;
    USED.set(used);
}

fn note_headers(headers: HeaderSet) {
    note(Usage {
        headers,
        ..Usage::NONE
    });
}

impl Host for Scratch {
    fn declare(&mut self) {
        self.reports_usage = true;
    }

    fn keep_caches(&mut self) {
        self.keeps_caches = true;
    }

    fn note_context(&mut self) {
        note(Usage::VOLATILE);
    }

    fn note_header(&mut self, name: String) {
        note_headers(HeaderSet::of(&name));
    }

    fn note_headers(&mut self) {
        note_headers(HeaderSet::ALL);
    }

    fn note_client(&mut self) {
        note(Usage {
            has_client: true,
            ..Usage::NONE
        });
    }
}

/// A command has no request.
impl Host for VnodeState {
    fn declare(&mut self) {}

    fn keep_caches(&mut self) {}

    fn note_context(&mut self) {
        note(Usage::VOLATILE);
    }

    fn note_header(&mut self, _: String) {}

    fn note_headers(&mut self) {}

    fn note_client(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outer_watch_includes_what_an_inner_one_has_seen() {
        let (inner, outer) = watch(|| {
            note(Usage::PERSONAL);
            watch(|| note(Usage::VOLATILE)).1
        });
        assert_eq!(inner, Usage::VOLATILE);
        assert!(outer.is_personal && outer.is_volatile);
        assert_eq!(watch(|| ()).1, Usage::NONE);
    }

    #[test]
    fn no_common_header_is_taken_for_another() {
        let names = "accept accept-encoding accept-language authorization cache-control cookie \
                     content-type host if-none-match origin referer sec-fetch-dest sec-fetch-mode \
                     sec-fetch-site traceparent user-agent x-forwarded-for x-request-id hx-request";
        for one in names.split_whitespace() {
            for other in names.split_whitespace() {
                let is_contained = HeaderSet::of(one).may_contain(other);
                assert_eq!(is_contained, one == other, "{one} {other}");
            }
            assert!(HeaderSet::ALL.may_contain(one));
        }
    }
}
