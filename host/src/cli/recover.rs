//! `host recover`: makes a stopped node usable again. Use it after a majority of Raft voters is
//! permanently lost, or after the cluster that the node was joining is lost.

use anyhow::bail;
use serde_json::json;
use vnode_cluster::recovery::{Recovered, recover};
use vnode_ring::NodeName;
use vnode_runtime::clock::now_ms;
use vnode_store::data_dir::DataDir;

use super::args::Recover;
use super::output::Session;
use super::report::{Exit, Failure};

/// The warning that explains the consequences of `host recover` to the operator.
const WARNING: &str = "\
recovery makes this node the only voter, with the cluster map that it last saw.
  - Cluster changes that the lost voters committed and this node did not receive are discarded.
  - Recover one node only: the survivor with the highest epoch (`host cluster status --format json`).
  - Other nodes, including lost nodes that come back, adopt this node's map when they reach it.
  - Another node shuts down instead if the recovered map does not list it, or if it has seen a
    resize or a rollout that the recovered node missed.";

/// Reconfigures a stopped node as the only Raft voter. `args.data` is the node's data directory.
pub(super) fn run(session: &mut Session<'_>, args: &Recover) -> anyhow::Result<Exit> {
    let path = &args.data;
    let Some(name) = DataDir::name_of(path)? else {
        bail!(
            Failure::new(format!("{} is not a node's data directory", path.display()))
                .next("use the same --data directory that the node is started with")
        );
    };
    if args.dry_run {
        let preview = json!({ "node": name, "dry_run": true, "warning": WARNING });
        return session.print_either(&preview, &format!("{WARNING}\nnothing was changed\n"));
    }
    if !args.force {
        bail!(
            Failure::refused(format!("nothing was changed: {WARNING}")).next(
                "if a majority of the Raft voters is permanently lost, repeat the command with \
                 --yes",
            )
        );
    }
    // `DataDir::open` locks the directory, so it fails if the node is running.
    let directory = DataDir::open(path, &name)?;
    let recovered = match recover(&directory.cluster_path(), &NodeName::new(&name)?, now_ms())? {
        Recovered::Voter(recovered) => recovered,
        Recovered::Alone => return alone(session, &name),
    };
    let text = format!(
        "{name} is now the only voter, and the cluster map's epoch was advanced to \
         {}\n{WARNING}\nnext: start the node, then run `host cluster force-remove NODE` or \
         `force-replace` for each node that will not return\n",
        recovered.epoch
    );
    let body = json!({ "node": name, "epoch": recovered.epoch, "uncertain": recovered.uncertain });
    session.print_either(&body, &text)
}

/// Reports that the node has abandoned its uncommitted join, and will restart as a single-node
/// cluster.
fn alone(session: &mut Session<'_>, name: &str) -> anyhow::Result<Exit> {
    let text = format!(
        "{name} has cancelled its join, and will start as a single-node cluster with its \
         data\nnext: if the other cluster still lists the node as joining, run `host cluster leave \
         {name}` on that cluster\n"
    );
    session.print_either(&json!({ "node": name, "alone": true }), &text)
}
