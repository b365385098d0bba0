//! The SORT command. Options that refer to other keys are not supported.

use guest_sdk::prelude::*;

use super::{list, set, zset};
use crate::number;
use crate::options::Options;
use crate::storage::{Collection, Head, Type};

pub(super) fn run(command: &Command) -> Result<Reply> {
    let (mut is_descending, mut is_alpha, mut sorts) = (false, false, true);
    let (mut offset, mut count) = (0, -1);
    let mut options = Options::new(command, 2);
    while options.remain() {
        if let Some(choice) = options.choice(&[("ASC", false), ("DESC", true)]) {
            is_descending = choice;
        } else if options.flag("ALPHA") {
            is_alpha = true;
        } else if let Some([first, second]) = options.values("LIMIT", 2) {
            (offset, count) = (number::integer(first)?, number::integer(second)?);
        } else if let Some(pattern) = options.value("BY") {
            if pattern.contains(&b'*') {
                return Err(unsupported("BY with a pattern"));
            }
            sorts = false;
        } else {
            let option = ["GET", "STORE"].into_iter().find(|name| options.value(name).is_some());
            return Err(option.map_or_else(Error::syntax, unsupported));
        }
    }
    let mut values = values(command)?;
    if sorts {
        values.sort_unstable();
    }
    if sorts && !is_alpha {
        values = by_number(values).ok_or("One or more scores can't be converted into double")?;
    }
    if is_descending {
        values.reverse();
    }
    let shown = number::limited(number::magnitude(offset.max(0)), count, values.len());
    Ok(Reply::array(values.drain(shown)))
}

fn unsupported(option: &str) -> Error {
    format!("SORT does not support {option}; read or write the other keys separately").into()
}

fn values(command: &Command) -> Result<Vec<Vec<u8>>> {
    let key = command.bytes(1)?;
    let Some(head) = Head::get_as(key, &[Type::List, Type::Set, Type::SortedSet])? else {
        return Ok(Vec::new());
    };
    let mut collection = Collection::from_head(command, key, &head)?;
    match head.kind {
        Type::List => list::all(&mut collection),
        Type::Set => set::all(&mut collection),
        _ => zset::all(collection),
    }
}

/// Sorts by numeric value. Equal numbers keep their order.
fn by_number(values: Vec<Vec<u8>>) -> Option<Vec<Vec<u8>>> {
    // Adding zero turns -0 into 0.
    let numbered =
        values.into_iter().map(|value| Some((number::lenient_float(&value)? + 0.0, value)));
    let mut numbered = numbered.collect::<Option<Vec<_>>>()?;
    numbered.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    Some(numbered.into_iter().map(|(_, value)| value).collect())
}
