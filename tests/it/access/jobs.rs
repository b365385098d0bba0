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
        retry(node, &format!("FUND {key} 0"));
        retry(node, &format!("DEPOSIT {key} 1"));
    }
    let root = User::first(node);
    let ann = root.add(node, "ann", "--role write --prefix project:a");
    let bob = root.add(node, "bob", "--role write");

    assert_eq!(ann.must(node, "entity list wallet").lines().count(), 2);
    ann.refused(node, "entity list wallet --type project:b", "project:a");
    // A guest with internal commands keeps its rows from clients.
    bob.refused(node, "entity list tracker", "deploy");

    ann.refused(
        node,
        "job start tracker --each project: FUND 1",
        "project:a",
    );
    ann.must(node, "job start tracker --each project:a --wait FUND 1");
    assert_eq!(bob.must(node, "job list tracker"), "no jobs\n");
    root.must(node, "effects pause tracker");
    ann.must(node, "job start tracker --each project:a FUND 10");
    root.must(node, "user remove ann");
    let namesake = root.add(node, "ann", "--role write");
    assert_eq!(namesake.must(node, "job list tracker"), "no jobs\n");
    root.must(node, "effects resume tracker");
    eventually("the job to fail", || {
        root.must(node, "job list tracker").find("failed at 0%")
    });
    let budget = |id| root.resp(node).run(&format!("FUND project:{id} 0")).int();
    assert_eq!(["a1", "a2", "b1"].map(budget), [1, 1, 0]);
}
