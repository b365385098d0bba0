//! Brings the local vnode up to date with a read quorum, and then runs the read's commands.
//!
//! The replicas' responses contain the objects for the keys that the commands declare. If a
//! replica's digest of a whole tag differs, the replica's rows of that tag are pulled page by page.
//! That digest is then remembered, so a replica that is merely behind causes only one pull, not one
//! for each command.

use std::collections::BTreeSet;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::order::mark_unstored;
use vnode::replica::{is_done, page};
use vnode::request::{Looked, Request, Work};
use vnode::trace::first_word;
use vnode_replica::cursor;
use vnode_ring::Holder;
use vnode_store::{Batch, Changes};

use super::in_flight::RequestId;
use super::read::{last_arrival, merge_of};
use super::request::Purpose;
use super::{Port, Replicator, SendOptions, failover, in_flight, wait_for_one};

/// The maximum number of digests in `Pulled`. The set is cleared when it reaches this size.
const PULLED_MAX: usize = 16 * 1024;

/// The digests of the remote tags whose rows a local vnode has already fetched and merged. Each
/// digest is specific to the actor id of that vnode.
#[derive(Default)]
pub(super) struct Pulled(BTreeSet<u64>);

impl Pulled {
    fn insert(&mut self, digest: u64) {
        if self.0.len() >= PULLED_MAX {
            self.0.clear();
        }
        self.0.insert(digest);
    }
}

/// One step of updating the local replica from the other replicas in a quorum read. The commands
/// that wait for the read run after the last step.
pub(super) enum Step {
    /// Merges rows into the local vnode.
    Merge(Box<Request>),
    /// Fetches the next page of a tag's rows from another replica.
    Pull(Box<Pull>),
    /// Records this tag digest as merged, so that the same rows are not fetched again.
    Remember(u64),
}

/// The transfer of one tag's rows from one replica.
pub(super) struct Pull {
    pub(super) from: Holder,
    pub(super) hash: u64,
    /// The source replica's digest of the tag.
    pub(super) digest: u64,
    /// Where the next page starts.
    pub(super) cursor: Vec<u8>,
    /// The quorum read's request for rows, which is kept because it identifies the local vnode.
    pub(super) fetch: Request,
}

/// Read commands that wait for the local vnode to catch up.
pub(super) struct CatchUp {
    /// The remaining steps, as a stack: the last one runs next.
    pub(super) steps: Vec<Step>,
    pub(super) commands: Vec<Looked>,
}

impl CatchUp {
    /// Starts the next catch-up step, which merges rows locally or fetches them from another
    /// replica. If no step is left, queues the waiting commands.
    pub(super) fn advance(mut self, port: &mut impl Port) {
        while let Some(step) = self.steps.pop() {
            match step {
                Step::Merge(mut merge) => {
                    let start = last_arrival(&self.commands).max(merge.arrived);
                    let deadline = start + merge.consistency.within();
                    merge.reply_to = wait_for_one(port, deadline, Purpose::Merge(self));
                    return port.run_locally(merge);
                }
                Step::Pull(pull) if port.replicator().pulled.0.contains(&pull.digest) => {}
                Step::Pull(pull) => return self.request_page(port, pull),
                Step::Remember(digest) => port.replicator_mut().pulled.insert(digest),
            }
        }
        for Looked { mut request, .. } in self.commands {
            request.work = Work::Command;
            port.run_locally(request);
        }
    }

    /// Requests the next page of a tag's rows. Each page has its own timeout, so a large tag is
    /// fully merged even if the waiting commands time out.
    fn request_page(self, port: &mut impl Port, pull: Box<Pull>) {
        let mut request = Box::new(Request {
            work: Work::Page,
            partition: pull.from.partition,
            role: pull.from.role,
            words: CommandArgs::copy([pull.cursor.as_slice()]),
            arrived: Instant::now(),
            // Disable rerouting, since a fallback must not answer for the source replica.
            tries: u8::MAX,
            ..pull.fetch.copy()
        });
        let (from, n) = (pull.from, request.consistency.n.into());
        if !port.fits_ring(&request) || !port.view().holders(request.range, n).contains(&from) {
            return self.start_over(port);
        }
        let deadline = request.arrived + request.consistency.within();
        request.reply_to = wait_for_one(port, deadline, Purpose::Pull(pull, self));
        port.send(&from, request, &SendOptions::default());
    }

    /// Abandons the catch-up and routes its commands again. Called when the missing rows cannot be
    /// fetched from a replica that answered the quorum read.
    fn start_over(self, port: &mut impl Port) {
        for Looked { mut request, .. } in self.commands {
            request.work = Work::Command;
            port.retry(request);
        }
    }
}

/// Handles one page of a tag's rows from another replica, and continues the catch-up.
pub(super) fn on_page(port: &mut impl Port, id: RequestId, answer: &[u8]) {
    let Some(Purpose::Pull(mut pull, mut catch_up)) = in_flight(port).take_purpose(id) else {
        return;
    };
    let Some((rows, next)) = page(answer) else {
        return catch_up.start_over(port);
    };
    let mut of_tag = Batch::new();
    for change in Changes::new(rows).filter(|change| change.row.hash == pull.hash) {
        of_tag.pass_on(change.row, change.object.unwrap_or_default());
    }
    let merge = Step::Merge(merge_of(&of_tag, &pull.fetch));
    let then = match cursor::decode(next).is_some_and(|row| row.hash == pull.hash) {
        true => {
            pull.cursor = next.to_vec();
            Step::Pull(pull)
        }
        false => Step::Remember(pull.digest),
    };
    catch_up.steps.extend([then, merge]);
    catch_up.advance(port);
}

/// Continues a quorum read after the local vnode has merged the rows that it lacked. If the merge
/// failed, the waiting commands do not run on this replica, because its data is stale.
pub(super) fn on_merged(port: &mut impl Port, id: RequestId, answer: &[u8]) {
    let Some(Purpose::Merge(catch_up)) = in_flight(port).take_purpose(id) else {
        return;
    };
    if is_done(answer).is_some() {
        return catch_up.advance(port);
    }
    // Fail over only if the store refuses writes. After any other error this replica keeps running
    // commands on the same key, and a second coordinating replica would race with it.
    let store_refused = matches!(&*first_word(answer), "ERR" | "OOM");
    port.replicator_mut().read_only = port.is_store_read_only();
    for Looked { mut request, .. } in catch_up.commands {
        // A traced command does not fail over to another node, because its trace must describe the
        // local replica.
        let fails_over = store_refused && request.trace.is_none();
        if fails_over && failover::next_node(port, &request).is_some() {
            request.work = Work::Command;
            match mark_unstored(&mut request) {
                true => port.run_locally(request),
                false => Replicator::follow_refused(port, request),
            }
        } else {
            port.reply(request.reply_to, answer);
        }
    }
}
