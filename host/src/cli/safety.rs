//! Formats the replica placement warnings of a cluster plan: which replicas share a node or
//! location, whether that is avoidable, and how to fix it.

use vnode_api::plan::{Safety, Spread};
use vnode_api::text::count;

use super::output::Session;

/// Maximum number of partitions that a warning lists individually. Above it, only their count is
/// shown.
const LISTED_MAX: usize = 12;

/// Formats the lines of a plan that report how replicas are spread over nodes and locations. `all`
/// is the number of partitions.
pub(super) fn text(safety: &Safety, session: &Session<'_>, all: usize) -> String {
    let good = all.saturating_sub(safety.nodes.bad.len());
    let mut text = format!(
        "  Replicas:  n={} on distinct nodes for {good} of {all} partitions\n",
        safety.n
    );
    text.push_str(&bad(
        session,
        &safety.nodes,
        "on one node",
        all,
        &safety.cures,
    ));
    if locations_matter(safety) {
        let spread = &safety.locations;
        let good = all.saturating_sub(spread.bad.len());
        text.push_str(&format!(
            "             in {} distinct locations for {good} of {all} partitions\n",
            spread.wanted
        ));
        let cures_shown = !safety.nodes.bad.is_empty();
        let cures = if cures_shown { &[][..] } else { &safety.cures };
        text.push_str(&bad(session, spread, "in one location", all, cures));
    }
    text
}

/// Whether a plan should also report how replicas are spread over locations. That report is omitted
/// if the per-node report already gives the same information, for example when no node has a
/// location.
fn locations_matter(safety: &Safety) -> bool {
    let Spread { wanted, bad, .. } = &safety.locations;
    let fewer = (2..safety.nodes.wanted).contains(wanted);
    let worse = bad.iter().any(|p| !safety.nodes.bad.contains(p));
    worse || (fewer && safety.nodes.bad.is_empty())
}

/// Formats a warning about partitions with co-located replicas, or nothing if there are none.
fn bad(
    session: &Session<'_>,
    spread: &Spread,
    place: &str,
    all: usize,
    cures: &[String],
) -> String {
    let found = spread.bad.len();
    if found == 0 {
        return String::new();
    }
    let unavoidable = match spread.unavoidable {
        0 => String::new(),
        some if some >= found => " (the cluster's members allow no better placement)".into(),
        some => format!(
            " (unavoidable for {some} of these partitions with the cluster's current members)"
        ),
    };
    let cures = match cures {
        [] => String::new(),
        cures => format!("; {} would fix this", cures.join(" or ")),
    };
    let keep = if found == 1 { "keeps" } else { "keep" };
    format!(
        "  {} {} {keep} two or more replicas {place}{unavoidable}{cures}\n",
        session.bad("!"),
        partitions(&spread.bad, all),
    )
}

/// Formats `partition 3`, `partitions 62, 63` or `all 64 partitions`, or only a count if the list
/// is long.
fn partitions(bad: &[u16], all: usize) -> String {
    if bad.len() == all && all > 1 {
        return format!("all {all} partitions");
    }
    if bad.len() > LISTED_MAX {
        return count(bad.len(), "partition");
    }
    let names: Vec<String> = bad.iter().map(u16::to_string).collect();
    let plural = if bad.len() == 1 { "" } else { "s" };
    format!("partition{plural} {}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::super::Cli;
    use super::*;

    /// Formats the replica placement report for a ring of 64 partitions, in which one partition
    /// unavoidably has co-located replicas.
    fn text(nodes: (usize, Vec<u16>), locations: (usize, Vec<u16>)) -> String {
        let spread = |(wanted, bad)| Spread {
            wanted,
            bad,
            unavoidable: 1,
            ..Spread::default()
        };
        let safety = Safety {
            n: 3,
            nodes: spread(nodes),
            locations: spread(locations),
            cures: vec!["1 more node".into(), "n=2".into()],
        };
        let cli = Cli::parse_from(["host", "--color", "never"]);
        super::text(&safety, &Session::new(&cli.global, &mut Vec::new()), 64)
    }

    #[test]
    fn plan_lists_partitions_with_colocated_replicas_or_counts_them_if_there_are_many() {
        assert_eq!(
            text((3, (0..64).collect()), (1, vec![])),
            "  Replicas:  n=3 on distinct nodes for 0 of 64 partitions
  ! all 64 partitions keep two or more replicas on one node (unavoidable for 1 of these partitions with the cluster's current members); 1 more node or n=2 would fix this
"
        );
        assert_eq!(
            text((3, vec![63]), (3, vec![63])),
            "  Replicas:  n=3 on distinct nodes for 63 of 64 partitions
  ! partition 63 keeps two or more replicas on one node (the cluster's members allow no better placement); 1 more node or n=2 would fix this
"
        );
        let many = text((3, (0..20).collect()), (3, vec![]));
        assert!(many.contains("  ! 20 partitions keep two"), "{many}");
    }

    #[test]
    fn cluster_plan_omits_replica_spread_by_location_if_it_adds_nothing_to_the_spread_by_node() {
        let safe = "  Replicas:  n=3 on distinct nodes for 64 of 64 partitions\n";
        assert_eq!(text((3, vec![]), (3, vec![])), safe);
        assert_eq!(text((3, vec![]), (1, vec![])), safe);
        assert_eq!(
            text((3, vec![]), (2, vec![])),
            format!("{safe}             in 2 distinct locations for 64 of 64 partitions\n")
        );
        assert_eq!(
            text((3, vec![]), (3, vec![4, 5])),
            format!(
                "{safe}             in 3 distinct locations for 62 of 64 partitions
  ! partitions 4, 5 keep two or more replicas in one location (unavoidable for 1 of these partitions with the cluster's current members); 1 more node or n=2 would fix this
"
            )
        );
    }

    #[test]
    fn avoidable_replica_colocation_is_not_reported_as_unavoidable() {
        let safety: Safety = serde_json::from_value(
            json!({"n": 3, "nodes": {"wanted": 3, "bad": [1], "unavoidable": 0}}),
        )
        .unwrap();
        let cli = Cli::parse_from(["host", "--color", "never"]);
        let text = super::text(&safety, &Session::new(&cli.global, &mut Vec::new()), 64);
        assert!(
            text.ends_with("\n  ! partition 1 keeps two or more replicas on one node\n"),
            "{text}"
        );
    }
}
