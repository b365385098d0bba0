//! The SORT command.

use std::cmp::Ordering;

use guest_sdk::prelude::*;

use super::{each, list, set, string, zset};
use crate::nested::{self, KeyGuard};
use crate::number;
use crate::options::Options;
use crate::storage::{Collection, Head, Type};

#[derive(Default)]
struct Request<'a> {
    is_descending: bool,
    is_alpha: bool,
    /// Set by a BY pattern without `*`.
    keeps_order: bool,
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    limit: Option<(i64, i64)>,
    destination: Option<&'a [u8]>,
}

impl<'a> Request<'a> {
    fn parse(command: &Command<'a>) -> Result<Self> {
        let (mut request, mut options) = (Self::default(), Options::new(command, 2));
        while options.remain() {
            if let Some(choice) = options.choice(&[("ASC", false), ("DESC", true)]) {
                request.is_descending = choice;
            } else if options.flag("ALPHA") {
                request.is_alpha = true;
            } else if let Some([first, second]) = options.values("LIMIT", 2) {
                request.limit = Some((number::integer(first)?, number::integer(second)?));
            } else if let Some(pattern) = options.value("BY") {
                request.by = Some(pattern);
                request.keeps_order |= !pattern.contains(&b'*');
            } else if let Some(pattern) = options.value("GET") {
                request.gets.push(pattern);
            } else {
                let destination = options.value("STORE").filter(|_| command.name() == "SORT");
                request.destination = Some(destination.ok_or_else(Error::syntax)?);
            }
        }
        Ok(request)
    }
}

pub(super) fn run(command: &Command) -> Result<Reply> {
    let (mut request, key) = (Request::parse(command)?, command.bytes(1)?);
    let guard = KeyGuard::new(command)?;
    let head = Head::get_as(command, key, &[Type::List, Type::Set, Type::SortedSet])?;
    let kind = head.as_ref().map_or(Type::List, |head| head.kind);
    let mut collection = Collection::open(command, key, kind)?;
    let mut values = match kind {
        Type::List => list::all(&mut collection)?,
        Type::Set => set::all(&mut collection)?,
        _ => zset::all(collection)?,
    };
    // Like Redis, give a set a defined order if the result is stored or a script sees it.
    if request.keeps_order
        && kind == Type::Set
        && (request.destination.is_some() || nested::is_in_script())
    {
        (request.keeps_order, request.is_alpha, request.by) = (false, true, None);
    }
    let look_up = |pattern: &[u8], value: &[u8]| look_up(command, &guard, pattern, value);
    if !request.keeps_order {
        values = sorted(values, &request, look_up)?;
    }
    if request.is_descending {
        values.reverse();
    }
    let (offset, count) = request.limit.unwrap_or((0, -1));
    let shown = number::limited(number::magnitude(offset.max(0)), count, values.len());
    if request.gets.is_empty() {
        request.gets.push(b"#");
    }
    let wanted = values.drain(shown).collect::<Vec<_>>();
    let found =
        wanted.iter().flat_map(|value| request.gets.iter().map(|pattern| look_up(pattern, value)));
    let Some(destination) = request.destination else {
        return each(found, |value| value);
    };
    guard.check(destination)?;
    let found =
        found.map(|value| value.map(Option::unwrap_or_default)).collect::<Result<Vec<_>>>()?;
    let mut stored = Collection::replace(command, destination, Type::List)?;
    stored.elements().insert(0, found.iter().map(|value| list::element(value)))?;
    stored.save("sortstore")?;
    Ok(Reply::count(found.len()))
}

/// The value that a pattern gives for an element: `#`, `key*` or `key*->field`.
fn look_up(
    command: &Command,
    guard: &KeyGuard,
    pattern: &[u8],
    element: &[u8],
) -> Result<Option<Bytes>> {
    if pattern == b"#" {
        return Ok(Some(element.into()));
    }
    let mut parts = pattern.splitn(2, |byte| *byte == b'*');
    let (Some(before), Some(after)) = (parts.next(), parts.next()) else {
        return Ok(None);
    };
    let arrow = after.windows(2).position(|pair| pair == b"->").filter(|at| at + 2 < after.len());
    let (after, field) = after.split_at(arrow.unwrap_or(after.len()));
    let key = [before, element, after].concat();
    guard.check(&key)?;
    let Some(field) = field.strip_prefix(b"->") else {
        return string::value_of(command, &key);
    };
    match Head::get(command, &key)?.filter(|head| head.kind == Type::Hash) {
        Some(head) => {
            Ok(Collection::from_head(command, &key, &head)?.members().get(field)?.map(Bytes::from))
        }
        None => Ok(None),
    }
}

/// What an element is sorted by.
#[derive(PartialEq, PartialOrd)]
enum Weight {
    Number(f64),
    Text(Option<Vec<u8>>),
}

/// Sorts in ascending order. Elements of equal weight are compared themselves.
fn sorted(
    values: Vec<Vec<u8>>,
    request: &Request,
    look_up: impl Fn(&[u8], &[u8]) -> Result<Option<Bytes>>,
) -> Result<Vec<Vec<u8>>> {
    let weighed = values.into_iter().map(|value| {
        let text = look_up(request.by.unwrap_or(b"#"), &value)?;
        let weight = match request.is_alpha {
            true => Some(Weight::Text(text.map(Bytes::into_vec))),
            false => {
                text.map_or(Some(0.0), |text| number::lenient_float(&text)).map(Weight::Number)
            }
        };
        Ok((
            weight.ok_or("One or more scores can't be converted into double")?,
            value,
        ))
    });
    let mut weighed = weighed.collect::<Result<Vec<_>>>()?;
    weighed.sort_unstable_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    Ok(weighed.into_iter().map(|(_, value)| value).collect())
}
