//! `host ring`: shows the owner of each partition, a key's preference list, or the details of one
//! partition.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use serde_json::{Value, json};
use vnode_api::ring::{PendingMove, Preflist, PreflistQuery, Ring};
use vnode_api::routes;

use super::output::Session;
use super::report::{Exit, Failure};
use super::table::{Table, banner, percent};
use super::{args, vnode};

/// Width of the banners, as in riak_core's output.
const WIDTH: usize = 79;
/// Number of partitions per line of `host ring` output. Each partition is one letter, and the
/// letters are printed in sixteen groups of four.
const LINE: usize = 64;

/// Prints the owner of each partition.
pub(super) fn show(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    session.show(routes::ring(), |_, ring| text(&ring))
}

/// Formats the ring: a legend with one letter per node, each partition's owner as a letter, and the
/// pending ownership changes.
pub(super) fn text(ring: &Ring) -> String {
    let letters = letters(ring);
    let letter = |owner: &String| letters.get(owner).map_or("?", String::as_str);
    let mut text = format!(
        "{} partitions, ring v{}\n{}",
        ring.size,
        ring.epoch,
        banner("Nodes", WIDTH)
    );
    let width = letters.values().map(String::len).max().unwrap_or(1);
    for (owner, letter) in &letters {
        let count = ring.owners.iter().filter(|other| *other == owner).count();
        let share = percent(count as f64 / f64::from(ring.size.max(1)));
        text.push_str(&format!(
            "Node {letter:<width$}: {count} ({share}%) {owner}\n"
        ));
    }
    text.push_str(&banner("Ring", WIDTH));
    // Two-letter labels need a separator; single letters do not.
    let between = if width > 1 { " " } else { "" };
    for line in ring.owners.chunks(LINE) {
        for group in line.chunks(4) {
            let group: Vec<String> = group
                .iter()
                .map(|owner| format!("{:<width$}", letter(owner)))
                .collect();
            text.push_str(&group.join(between));
            text.push('|');
        }
        text.push('\n');
    }
    if !ring.pending.is_empty() {
        let moves: Vec<String> = ring
            .pending
            .iter()
            .map(|pending| {
                let (from, to) = (letter(&pending.from), letter(&pending.to));
                format!("{} {from}->{to} ({})", pending.partition, pending.phase)
            })
            .collect();
        text.push_str(&format!("moving: {}\n", moves.join(", ")));
    }
    text
}

/// Assigns a letter to each node that owns or will own a partition. Uses the letter from the API
/// response if there is one, and otherwise the next free letter.
fn letters(ring: &Ring) -> BTreeMap<String, String> {
    let next_owners = ring.pending.iter().map(|pending| &pending.to);
    let names: BTreeSet<&String> = ring.owners.iter().chain(next_owners).collect();
    let taken: BTreeSet<&String> = names
        .iter()
        .filter_map(|name| ring.letters.get(*name))
        .collect();
    let single = ('a'..='z').map(String::from);
    let double =
        ('a'..='z').flat_map(|first| ('a'..='z').map(move |second| format!("{first}{second}")));
    let mut free = single
        .chain(double)
        .filter(|letter| !taken.contains(letter));
    names
        .into_iter()
        .map(|name| {
            let given = ring.letters.get(name).cloned();
            (
                name.clone(),
                given.or_else(|| free.next()).unwrap_or_else(|| "*".into()),
            )
        })
        .collect()
}

/// Prints the preference list of one key.
pub(super) fn preflist(session: &mut Session<'_>, args: &args::Preflist) -> anyhow::Result<Exit> {
    let Some(key) = args.key.to_str() else {
        // Reject a binary key, because the API passes the key in a query string, which cannot carry
        // arbitrary bytes.
        bail!(
            Failure::usage("the key is not UTF-8")
                .next("use VNODE.PREFLIST in a Redis client for binary keys")
        );
    };
    let query = PreflistQuery {
        key: key.to_owned(),
        service: args.service.name().map(str::to_owned),
        n: args.n.map(|n| u16::try_from(n).unwrap_or(u16::MAX)),
    };
    session.show(routes::preflist(&query), |session, found| {
        preflist_text(session, key, &found)
    })
}

fn preflist_text(session: &Session<'_>, key: &str, found: &Preflist) -> String {
    let short: String = found.hash.chars().take(12).collect();
    let cut = if short.len() < found.hash.len() {
        "…"
    } else {
        ""
    };
    let of = if found.service.is_empty() {
        String::new()
    } else {
        format!(" of {}", found.service)
    };
    let mut text = format!(
        "key {key:?}{of} -> hash {short}{cut}, partition {}\n",
        found.partition
    );
    let mut table = Table::new(&[">", ">", "", "", ""]).indented(2);
    for (at, replica) in found.replicas.iter().enumerate() {
        let up = if replica.up { "up" } else { "DOWN" };
        table.row([
            (at + 1).to_string(),
            replica.partition.to_string(),
            replica.node.clone(),
            replica.kind.to_string(),
            up.into(),
        ]);
    }
    text.push_str(&table.to_string());
    if found.replicas.is_empty() {
        text.push_str(&format!("  {}\n", session.bad("no replica")));
    }
    text
}

/// Prints a partition's owner, its hash range, and its vnodes on the queried node.
pub(super) fn partition(session: &mut Session<'_>, id: u32) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let ring = client.fetch(routes::ring())?;
    let at = id as usize;
    let Some(owner) = ring.owners.get(at) else {
        let last = ring.owners.len().saturating_sub(1);
        bail!(Failure::usage(format!(
            "there is no partition {id}; the ring's partitions are numbered 0 to {last}"
        )));
    };
    let vnodes: vnode::Body = client.view(&vnode::fetch(&client)?)?;
    let own: Vec<Value> = vnodes
        .vnodes
        .into_iter()
        .filter(|vnode| vnode["partition"] == json!(id))
        .collect();
    let pending: Vec<&PendingMove> = ring
        .pending
        .iter()
        .filter(|pending| usize::from(pending.partition) == at)
        .collect();
    let size = ring.owners.len();
    let before = (at + size - 1) % size.max(1);
    let (from, to) = (index(before, size), index(at, size));
    if session.wants_json() {
        let body = json!({
            "partition": id, "owner": owner, "hash_from": from, "hash_to": to, "epoch": ring.epoch,
            "pending": pending, "vnodes": own,
        });
        session.print_json(&body)?;
        return Ok(Exit::Ok);
    }
    let mut text = format!("partition {id} of {size}, ring v{}\n", ring.epoch);
    text.push_str(&format!(
        "owner    {owner}\nhashes   from {from}\n         to   {to} (exclusive)\n"
    ));
    for p in pending {
        text.push_str(&format!("moving   {} -> {} ({})\n", p.from, p.to, p.phase));
    }
    if !own.is_empty() {
        text.push_str(&vnode::table(&own).to_string());
    }
    session.print(&text)?;
    Ok(Exit::Ok)
}

/// A partition's position on the 2^160 ring, in hexadecimal: `id * 2^160 / size`.
fn index(id: usize, size: usize) -> String {
    // The ring size is a power of two of at most 2^12, so the position's low 32 bits are always
    // zero. Only its top 128 bits need computing.
    let bits = size.max(1).ilog2();
    let top = (id as u128).checked_shl(128 - bits).unwrap_or_default();
    format!("{top:032x}{:08x}", 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(letters: &str) -> Ring {
        let owners: Vec<String> = letters
            .chars()
            .map(|c| format!("rc_example{c}@127.0.0.1"))
            .collect();
        Ring {
            size: owners.len().try_into().unwrap(),
            epoch: 9,
            owners,
            ..Ring::default()
        }
    }

    #[test]
    fn host_ring_output_matches_the_riak_core_layout() {
        let owners = format!("{}{}{}", "1233".repeat(10), "12231221", "1221".repeat(4));
        assert_eq!(
            text(&ring(&owners)),
            "\
64 partitions, ring v9
==================================== Nodes ====================================
Node a: 21 ( 32.8%) rc_example1@127.0.0.1
Node b: 22 ( 34.4%) rc_example2@127.0.0.1
Node c: 21 ( 32.8%) rc_example3@127.0.0.1
==================================== Ring =====================================
abcc|abcc|abcc|abcc|abcc|abcc|abcc|abcc|abcc|abcc|abbc|abba|abba|abba|abba|abba|
"
        );
    }

    #[test]
    fn large_single_node_ring_is_printed_on_several_lines() {
        let text = text(&ring(&"1".repeat(128)));
        assert!(
            text.contains("Node a: 128 (100.0%) rc_example1@127.0.0.1\n"),
            "{text}"
        );
        let line = format!("{}\n", "aaaa|".repeat(16));
        assert!(text.ends_with(&format!("=\n{line}{line}")), "{text}");
    }

    #[test]
    fn ring_display_uses_node_labels_from_the_api_and_assigns_a_label_to_a_new_owner() {
        let mut ring = ring("12121212");
        ring.letters = BTreeMap::from([("rc_example2@127.0.0.1".into(), "a".into())]);
        ring.pending = vec![PendingMove {
            partition: 3,
            from: "rc_example2@127.0.0.1".into(),
            to: "new".into(),
            phase: "copying".into(),
        }];
        let text = text(&ring);
        assert!(
            text.contains("caca|caca|\nmoving: 3 a->b (copying)\n"),
            "{text}"
        );
    }

    #[test]
    fn ring_display_separates_two_letter_node_labels_with_spaces() {
        let mut many = ring("1");
        many.owners = (0..28).map(|n| format!("{n:03}")).collect();
        let text = text(&many);
        assert!(text.contains("\na  b  c  d |e  f  g  h |"), "{text}");
        assert!(text.contains("|y  z  aa ab|\n"), "{text}");
        many.owners = (0..1000).map(|n| format!("{n:04}")).collect();
        assert!(super::text(&many).contains(" * "));
    }

    #[test]
    fn partition_position_on_the_hash_ring_is_computed_without_rounding() {
        assert_eq!(index(0, 64), "0".repeat(40));
        // The expected value is 63 * 2^154, which riak_core prints as
        // 1438665674247607560106752257205091097473808596992.
        assert_eq!(index(63, 64), format!("fc{}", "0".repeat(38)));
        assert_eq!(index(1, 4096), format!("001{}", "0".repeat(37)));
        assert_eq!(index(0, 0), "0".repeat(40));
    }
}
