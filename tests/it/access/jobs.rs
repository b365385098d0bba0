//! Listings and jobs stay within their user's rights.

use tests::eventually;

use super::User;
use crate::strong::{deploy, in_memory, retry};
use crate::web::cluster_of;

#[test]
fn a_user_lists_only_its_prefixes_and_its_job_ends_with_its_rights() {
    let cluster = cluster_of(1, "wallet", &in_memory());
    let node = cluster.node(1);
    deploy(node, "tracker", &[]);
    for key in ["project:a1", "project:a2", "project:b1"] {
        retry(node, &format!("DEPOSIT {key} 1"));
    }
    let root = User::first(node);
    let ann = root.add(node, "ann", "--role write --prefix project:a");
    let bob = root.add(node, "bob", "--role write");

    assert_eq!(ann.must(node, "entity list wallet").lines().count(), 2);
    ann.refused(node, "entity list wallet --type project:b", "project:a");
    // A guest with internal commands keeps its rows from clients, and a job's failures name keys.
    for command in [
        "entity list tracker",
        "job start tracker --each project: FUND x",
        "job list tracker",
    ] {
        bob.refused(node, command, "deploy");
    }

    ann.refused(
        node,
        "job start wallet --each project: DEPOSIT 1",
        "project:a",
    );
    ann.must(node, "job start wallet --each project:a --wait DEPOSIT 1");
    assert_eq!(bob.must(node, "job list wallet"), "no jobs\n");
    root.must(node, "effects pause wallet");
    ann.must(node, "job start wallet --each project:a DEPOSIT 10");
    root.must(node, "user remove ann");
    let namesake = root.add(node, "ann", "--role write");
    assert_eq!(namesake.must(node, "job list wallet"), "no jobs\n");
    root.must(node, "effects resume wallet");
    eventually("the job to fail", || {
        root.must(node, "job list wallet").find("failed at 0%")
    });
    let balance = |id| {
        root.resp(node)
            .run(&format!("BALANCE project:{id}"))
            .items()[0]
            .int()
    };
    assert_eq!(["a1", "a2", "b1"].map(balance), [2, 2, 1]);
}
