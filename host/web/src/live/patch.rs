//! Describes a text by its differences from an earlier one.
//!
//! Blocks of the old text are indexed by hash, as in rsync, so the time is linear however the
//! changes are spread, and text that has only moved is found too.

use serde::Serialize;

/// The length of an indexed block, which is also the shortest run that is copied.
const BLOCK: usize = 16;
/// The index has at most this many blocks, spread evenly over the old text.
const BLOCKS_MAX: usize = 1 << 16;
/// The search gives up after this much new text, which bounds its time on an executor.
const LITERAL_BYTES_MAX: usize = 256 << 10;

/// One piece of the new text.
#[derive(Debug, PartialEq, Serialize)]
#[serde(untagged)]
enum Piece<'a> {
    /// The offset and length of bytes of the old text. They are whole characters.
    Copy(usize, usize),
    Literal(&'a str),
}

/// The pieces of `new` as JSON, unless that is no shorter than `new`.
pub(super) fn encode(old: &str, new: &str) -> Option<String> {
    let patch = serde_json::to_string(&pieces(old, new)?).ok()?;
    (patch.len() < new.len()).then_some(patch)
}

/// The pieces of `new`, unless too much of it is new.
fn pieces<'a>(old: &str, new: &'a str) -> Option<Vec<Piece<'a>>> {
    let (index, mut pieces) = (Index::of(old.as_bytes()), Vec::new());
    // `new` is described up to `done`, and the last copy ended at `copied` in `old`.
    let (mut done, mut copied, mut at, mut misses_left) = (0, 0, 0, LITERAL_BYTES_MAX);
    while let Some(rest) = new.as_bytes().get(at..).filter(|rest| rest.len() >= BLOCK) {
        // Besides the index, try the places where an insertion and a replacement would continue.
        let candidates = [copied, copied + at - done, index.find(rest)];
        let tail = |from| old.as_bytes().get(from..).unwrap_or_default();
        let runs = candidates.map(|from| (common_prefix(tail(from), rest), from));
        let Some((length, from)) = runs.into_iter().max().filter(|run| run.0 >= BLOCK) else {
            (at, misses_left) = (at + 1, misses_left.checked_sub(1)?);
            continue;
        };
        let before = common_suffix(old.as_bytes().get(..from)?, new.as_bytes().get(done..at)?);
        let start = new.ceil_char_boundary(at - before);
        let end = new.floor_char_boundary(at + length);
        pieces.push(Piece::Literal(new.get(done..start)?));
        pieces.push(Piece::Copy(from + start - at, end - start));
        (done, copied, at) = (end, from + end - at, end);
    }
    pieces.push(Piece::Literal(new.get(done..)?));
    pieces.retain(|piece| *piece != Piece::Literal(""));
    Some(pieces)
}

/// The offsets of some blocks, by their hash. A collision only makes the patch longer.
struct Index(Vec<usize>);

impl Index {
    fn of(text: &[u8]) -> Index {
        let stride = BLOCK.max(text.len() / BLOCKS_MAX);
        let mut index = Index(vec![0; (2 * text.len() / stride).next_power_of_two()]);
        for (number, block) in text.chunks_exact(stride).enumerate().rev() {
            let slot = index.slot(block);
            if let Some(offset) = index.0.get_mut(slot) {
                *offset = number * stride;
            }
        }
        index
    }

    /// Where the indexed text may have the first block of `text`.
    fn find(&self, text: &[u8]) -> usize {
        self.0.get(self.slot(text)).copied().unwrap_or_default()
    }

    fn slot(&self, text: &[u8]) -> usize {
        let hash = xxhash_rust::xxh3::xxh3_64(text.get(..BLOCK).unwrap_or(text));
        usize::try_from(hash >> 32).unwrap_or_default() & (self.0.len() - 1)
    }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    let pairs = one.iter().rev().zip(other.iter().rev());
    pairs.take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_pieces_make_up_the_new_text(
            words in prop::collection::vec("[aéè😀😁]{0,24}", 5),
            picks in prop::array::uniform2(prop::collection::vec(0..5_usize, 0..12)),
        ) {
            let [old, new] = picks.map(|all| String::from_iter(all.iter().map(|at| &*words[*at])));
            let text = |piece| match piece {
                Piece::Copy(at, length) => &old[at..at + length],
                Piece::Literal(text) => text,
            };
            let made = String::from_iter(pieces(&old, &new).unwrap().into_iter().map(text));
            assert_eq!(made, new);
        }
    }

    #[test]
    fn a_patch_is_about_as_long_as_what_has_changed() {
        let page = |count: u64, first: u64, draft: &str| {
            let message = |id| format!(r#"{{"id":{id},"text":"{:x}"}},"#, vnode::seed(id));
            let messages = String::from_iter((first..first + 500).map(message));
            format!(r#"{{"count":{count},"messages":[{messages}"{draft}"],"isStreaming":true}}"#)
        };
        let old = page(9, 1, "Once");
        for (new, bytes_max) in [
            (page(9, 1, "Once upon"), 40),
            (page(10, 1, "Once upon"), 70),
            (page(9, 2, "Once"), 150),
            (page(9, 0, "Once"), 150),
        ] {
            let patch = encode(&old, &new).unwrap();
            assert!(patch.len() <= bytes_max, "{patch}");
        }
        assert_eq!(encode(&old, "null"), None);
    }
}
