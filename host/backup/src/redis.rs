//! Decodes the values of the redis guest, for the tools that show rows without the guest.
//! `guests/redis/src/storage/` defines their layout. No I/O.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use vnode_api::history::RedisValue;
use vnode_protocol::resp::value::Value;

/// The name that the guest declares.
pub const GUEST: &str = "redis";

/// Set in the type byte if a deadline follows.
const EXPIRES: u8 = 0x80;
/// The length of the hash that precedes a member in its entry's key.
const HASH_BYTES: usize = 6;
const CHUNK_BYTES: usize = 2048;
/// A longer string is cut off, since a sparse one can be far longer than its rows.
const STRING_BYTES_MAX: usize = 16 << 20;

/// Returns the value of the private row with this key, if it is at hand.
pub type Pages<'a> = dyn Fn(&[u8]) -> Option<Vec<u8>> + 'a;

/// The key and the value of a tree's entry.
type Entry = (Vec<u8>, Vec<u8>);

/// Decodes the value of a key's row; `None` if it is malformed. A large value continues in pages,
/// and lacks the elements of those that `pages` does not have.
pub fn decode(mut head: &[u8], pages: &Pages<'_>) -> Option<RedisValue> {
    let first = *head.split_off_first()?;
    if first & EXPIRES != 0 {
        number(&mut head)?;
    }
    let described = |kind: &str, length, value, partial| RedisValue {
        kind: kind.into(),
        length,
        value,
        partial,
    };
    if first & !EXPIRES == 1 {
        return Some(described("string", head.len(), text(head), false));
    }
    let (prefix, _next_page) = (bytes(&mut head)?, number(&mut head)?);
    let (length, entries) = tree(bytes(&mut head)?, prefix, pages)?;
    let (partial, all) = (entries.len() < length, entries.iter());
    let (kind, value) = match first & !EXPIRES {
        2 => (
            "hash",
            map(all.map(|(key, value)| (member(key), text(value)))),
        ),
        3 => ("list", all.map(|(_, value)| text(value)).collect()),
        4 => ("set", all.map(|(key, _)| text(member(key))).collect()),
        5 => {
            let mut ranked = Vec::from_iter(all.map(|(key, score)| (integer(score), member(key))));
            ranked.sort_unstable();
            (
                "zset",
                map(ranked.into_iter().map(|(bits, name)| (name, score(bits)))),
            )
        }
        6 => ("stream", all.map(stream_entry).collect::<Option<Json>>()?),
        7 => {
            let (_, second) = tree(bytes(&mut head)?, prefix, pages)?;
            let length = usize::try_from(integer(&second.first()?.1)).ok()?;
            let shown = if partial {
                0
            } else {
                length.min(STRING_BYTES_MAX)
            };
            return Some(described(
                "string",
                length,
                text(&joined(&entries, shown)),
                shown < length,
            ));
        }
        _ => return None,
    };
    Some(described(kind, length, value, partial))
}

/// The number of a tree's entries, and those that are at hand, in order.
fn tree(root: &[u8], prefix: &[u8], pages: &Pages<'_>) -> Option<(usize, Vec<Entry>)> {
    let (mut nodes, mut visited) = (vec![root.to_vec()], BTreeSet::new());
    let (mut length, mut entries) = (None, Vec::new());
    while let Some(node) = nodes.pop() {
        let (mut rest, &[count @ .., height]) = node.split_last_chunk::<5>()?;
        length.get_or_insert(u32::from_le_bytes(count) as usize);
        let mut children = Vec::new();
        while !rest.is_empty() {
            let (key, mut value) = (bytes(&mut rest)?, bytes(&mut rest)?);
            if height == 0 {
                entries.push((key.to_vec(), value.to_vec()));
                continue;
            }
            let (_count, page) = (number(&mut value)?, number(&mut value)?);
            visited.insert(page).then_some(())?;
            children.extend(pages(&[prefix, &page.to_be_bytes()].concat()));
        }
        nodes.extend(children.into_iter().rev());
    }
    Some((length?, entries))
}

/// Takes a number in LEB128.
fn number(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(number(rest)?).ok()?;
    rest.split_off(..length)
}

fn integer(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_be_bytes)
}

fn member(key: &[u8]) -> &[u8] {
    key.get(HASH_BYTES..).unwrap_or_default()
}

fn text(bytes: &[u8]) -> Json {
    Value::bulk(bytes).to_json()
}

fn score(bits: u64) -> Json {
    let flipped = if bits >> 63 == 1 { 1 << 63 } else { u64::MAX };
    Value::Double(f64::from_bits(bits ^ flipped)).to_json()
}

/// An object, or a list of pairs if a name repeats or is not UTF-8.
fn map<'a>(pairs: impl Iterator<Item = (&'a [u8], Json)>) -> Json {
    let pairs = Vec::from_iter(pairs);
    let names = BTreeSet::from_iter(pairs.iter().filter_map(|one| str::from_utf8(one.0).ok()));
    let (is_object, pairs) = (names.len() == pairs.len(), pairs.into_iter());
    match is_object {
        true => pairs
            .map(|(name, value)| (String::from_utf8_lossy(name), value))
            .collect(),
        false => pairs
            .map(|(name, value)| json!([text(name), value]))
            .collect(),
    }
}

fn stream_entry((id, fields): &Entry) -> Option<Json> {
    let ((time, sequence), mut rest) = (id.split_at_checked(8)?, fields.as_slice());
    let fields = std::iter::from_fn(|| Some((bytes(&mut rest)?, text(bytes(&mut rest)?))));
    let id = format!("{}-{}", integer(time), integer(sequence));
    Some(json!({"id": id, "fields": map(fields)}))
}

/// The start of a string that is stored in numbered chunks. The gaps between them are zeros.
fn joined(chunks: &[Entry], length: usize) -> Vec<u8> {
    let mut string = vec![0; length];
    for (number, chunk) in chunks {
        let number = usize::try_from(integer(number)).unwrap_or(usize::MAX);
        let place = string.iter_mut().skip(number.saturating_mul(CHUNK_BYTES));
        place.zip(chunk).for_each(|(to, from)| *to = *from);
    }
    string
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_partial_without_its_page_and_malformed_if_it_is_cut_off_or_has_a_cycle() {
        let (leaf, branch) = (b"\0\x01x\x01\0\0\0\0", b"\0\x02\x01\x07\x01\0\0\0\x01");
        let head = [b"\x03\x01p\x08\x09".as_slice(), branch].concat();
        let with = |page: Option<&[u8]>| {
            decode(&head, &|_| page.map(<[u8]>::to_vec)).map(|one| (one.value, one.partial))
        };
        assert_eq!(with(Some(leaf)), Some((json!(["x"]), false)));
        assert_eq!(with(None), Some((json!([]), true)));
        assert_eq!(with(Some(branch)), None);
        assert!((0..head.len()).all(|end| decode(&head[..end], &|_| None).is_none()));
    }
}
