//! The routes for membership and the ring.

use super::NO_SERVICE;
use crate::changes::{ChangeOutcome, ChangeRequest, Cleared};
use crate::cluster::Cluster;
use crate::node::Draining;
use crate::plan::{Committed, Plan};
use crate::ring::{Preflist, PreflistQuery, Ring};

routes! {

tag "cluster";
{id} as String: "A plan id, or `shown` for the plan that this node returned most recently";

/// Get the cluster and its members
GET "/v1/cluster" needs Cluster(Read);
fn cluster() -> Cluster {
    200: "The cluster as this node sees it",
}

/// Drain this node
///
/// The node stops accepting commands, finishes those in progress, and exits. It keeps its
/// partitions.
POST "/v1/node/drain" needs Cluster(Admin);
fn drain() -> Draining {
    202: "The node is draining",
}

/// Get the ring
GET "/v1/ring" needs Cluster(Read);
fn ring() -> Ring {
    200: "The owner of each partition",
}

/// Find the replicas of a key
GET "/v1/ring/preflist" needs Cluster(Read);
fn preflist() query(PreflistQuery) -> Preflist {
    200: "The preference list",
    404: NO_SERVICE,
}

/// Stage a change
///
/// `join` makes this node join the cluster at `address`; the other actions change this node's
/// cluster. No data moves until a plan is committed. `down` takes effect at once, and `leave` of a
/// node that is still joining withdraws its join.
POST "/v1/changes" needs Cluster(Admin);
fn stage_change() body(ChangeRequest) -> ChangeOutcome {
    200: "The change was accepted",
    404: "The node is not a member",
    409: "The state of the cluster does not allow the change",
    422: "A field is missing or invalid",
}

/// Discard the staged changes
DELETE "/v1/changes" needs Cluster(Admin);
fn clear_changes() -> Cleared {
    200: "The staged changes were discarded",
}

/// Plan the staged changes
GET "/v1/plan" needs Cluster(Admin);
fn plan() -> Plan {
    200: "What a commit would do",
    409: "No changes are staged, or no plan can be computed for the staged changes",
}

/// Commit a plan
POST "/v1/plan/{id}/commit" needs Cluster(Admin);
fn commit_plan(id) -> Committed {
    200: "The plan is committed",
    409: "The cluster has changed since the plan was made",
}

}
