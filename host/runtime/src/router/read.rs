//! Runs a read command on the vnode of its one tag, for a workflow or a live query. It never
//! blocks, and is not retried.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::origin::Trigger;
use vnode::service::Service;
use vnode_cluster::features::FeatureLevel;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_replica::Watcher;

use super::reply;
use super::route::{self, Route};
use super::submit::{Place, Submission};
use crate::Runtime;
use crate::pubsub::Dependencies;

/// Notes that a query will read a tag, and returns the words that ask for its next change.
pub(super) fn watching(
    (runtime, service): (&Runtime, &Service),
    dependencies: &Dependencies,
    hash: u64,
    words: &CommandArgs,
) -> CommandArgs {
    dependencies.will_read(service.placement.watched(hash));
    let trigger = Trigger::Query(Watcher::of(runtime.view().me()));
    trigger
        .words(FeatureLevel::V3, None, words.args())
        .sent_by(words.caller())
}

/// Returns the command's reply, which may be an error. With `dependencies`, the next change of the
/// tag requests a run of their query, and the reply may be marked as shared.
pub(crate) async fn once(
    runtime: &Runtime,
    executor: Option<usize>,
    (target, mut words): (GuestCommand, CommandArgs),
    dependencies: Option<&Dependencies>,
) -> Vec<u8> {
    let read = async move {
        let table = runtime.registry.command_table();
        let service = runtime
            .service_at(target.service)
            .ok_or_else(route::no_such_command)?;
        let (route, consistency) = route::plan(runtime, &table, (target, &words), None)?;
        let Route::One { partition, hash } = route else {
            return Err(Failure::Refused {
                code: "INVALID".into(),
                message: "a workflow or a live query reads one key or tag with each call".into(),
            });
        };
        route::admit(runtime, service, 1)?;
        if let Some(dependencies) = dependencies {
            words = watching((runtime, service), dependencies, hash, &words);
        }
        let place = Place {
            partition,
            hash,
            consistency,
        };
        let mut submission = Submission::command(runtime.router.next_id(), target, place, words);
        submission.executor = executor;
        submission.send(runtime, false).await
    };
    read.await.unwrap_or_else(|failure| reply::encode(&failure))
}
