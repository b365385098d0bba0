//! Which guest version a backup keeps while a rollout can still be rolled back.

use tests::resp::Reply;

use super::{cluster, done, guest};

#[test]
fn a_backup_keeps_the_version_of_a_done_rollout_unless_that_changes_the_schema() {
    for (variant, kept) in [("clerk-two", "2.0.0"), ("clerk-migrates", "1.0.0")] {
        let cluster = cluster(1, &["--storage", "memory"]);
        let (node, folder) = (cluster.node(1), tempfile::tempdir().unwrap());
        let at = folder.path().to_str().unwrap();
        assert_eq!(node.client().run("ADD k 7"), Reply::Int(7));
        node.must(&["guest", "upgrade", &guest(variant), "--soak", "0s"]);
        done(node);
        node.must(&["backup", "create", at]);

        node.must(&["service", "remove", "clerk", "--purge", "--yes"]);
        node.must(&["backup", "restore", at, "--yes"]);
        assert_eq!(node.client().run("WHO k").text(), kept, "{variant}");
        assert_eq!(node.client().run("BALANCE k"), Reply::Int(7));
    }
}
