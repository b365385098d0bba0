//! LCS: the longest common subsequence of two strings.

use guest_sdk::prelude::*;

use crate::number;
use crate::options::Options;
use crate::storage::{Head, Text, Type};

/// The limit on the product of the two string lengths, which bounds time and memory.
const CELLS_MAX: usize = 4 << 20;

/// A run of bytes in the longest common subsequence that is contiguous in both input strings.
struct Run {
    starts: [usize; 2],
    len: usize,
}

pub(super) fn run(command: &Command) -> Result<Reply> {
    let (a, b) = (string(command, 1)?, string(command, 2)?);
    let (mut wants_len, mut wants_runs, mut with_run_len, mut run_len_min) =
        (false, false, false, 0);
    let mut options = Options::new(command, 3);
    while options.remain() {
        if options.flag("LEN") {
            wants_len = true;
        } else if options.flag("IDX") {
            wants_runs = true;
        } else if options.flag("WITHMATCHLEN") {
            with_run_len = true;
        } else {
            let word = options.value("MINMATCHLEN").ok_or_else(Error::syntax)?;
            run_len_min = number::magnitude(number::integer(word)?.max(0));
        }
    }
    if wants_len && wants_runs {
        return Err("If you want both the length and indexes, please just use IDX.".into());
    }
    let runs = common_runs(&a, &b)?;
    let len = Reply::count(runs.iter().map(|run| run.len).sum());
    if wants_len {
        return Ok(len);
    }
    if !wants_runs {
        let bytes = runs.iter().rev().flat_map(|run| a.iter().skip(run.starts[0]).take(run.len));
        return Ok(Reply::bulk(bytes.copied().collect::<Vec<_>>()));
    }
    let matches = runs.iter().filter(|run| run.len >= run_len_min).map(|run| {
        let bounds = |start| Reply::array([start, start + run.len - 1].map(Reply::count));
        let len = with_run_len.then(|| Reply::count(run.len));
        Reply::array(run.starts.map(bounds).into_iter().chain(len))
    });
    Ok(Reply::map([
        ("matches", Reply::array(matches)),
        ("len", len),
    ]))
}

fn string(command: &Command, position: usize) -> Result<Bytes> {
    let key = command.bytes(position)?;
    match Head::get(command, key)? {
        Some(head) if !Type::STRINGS.contains(&head.kind) => {
            Err("The specified keys must contain string values".into())
        }
        head => Ok(Text::from_head(command, key, head)?.value()?.unwrap_or_default()),
    }
}

/// Computes a longest common subsequence of `a` and `b`, and returns its contiguous pieces in
/// reverse order.
fn common_runs(a: &[u8], b: &[u8]) -> Result<Vec<Run>> {
    if a.len().saturating_mul(b.len()) > CELLS_MAX {
        let why = format!("the product of the lengths of the strings must be at most {CELLS_MAX}");
        return Err(Error::new("TOOBIG", why));
    }
    // The table for backtracking, with one entry per pair of prefixes of `a` and `b`. An entry is
    // true if dropping the last byte of `a` leaves a longer common subsequence than dropping the
    // last byte of `b`.
    let mut drops_a = Vec::with_capacity(a.len() * b.len());
    let mut lengths = vec![0_u32; b.len()];
    for x in a {
        let (mut diagonal, mut left) = (0, 0);
        for (y, above) in b.iter().zip(&mut lengths) {
            drops_a.push(*above > left);
            left = if x == y {
                diagonal + 1
            } else {
                left.max(*above)
            };
            diagonal = std::mem::replace(above, left);
        }
    }
    let (mut runs, mut ends) = (Vec::<Run>::new(), [a.len(), b.len()]);
    while let [Some(i), Some(j)] = ends.map(|end| end.checked_sub(1)) {
        if a.get(i) == b.get(j) {
            let len = runs.pop_if(|run| run.starts == ends).map_or(0, |run| run.len) + 1;
            ends = [i, j];
            runs.push(Run { starts: ends, len });
        } else if drops_a.get(i * b.len() + j) == Some(&true) {
            ends[0] = i;
        } else {
            ends[1] = j;
        }
    }
    Ok(runs)
}
