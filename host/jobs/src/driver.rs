//! Starts the workers of each service that may have jobs or indexes.

use std::collections::BTreeSet;
use std::sync::Arc;

use vnode_cluster::worker::{self, Next, Round, Subtasks, Worker};

use crate::Jobs;
use crate::filler::Filler;
use crate::runner::Runner;

/// Runs jobs and fills indexes whenever this node is the claimant.
pub async fn drive(jobs: Arc<Jobs>) {
    let starter = Starter {
        jobs,
        started: BTreeSet::new(),
        workers: Subtasks::default(),
    };
    worker::run(starter.jobs.runtime.router.views(), starter).await;
}

struct Starter {
    jobs: Arc<Jobs>,
    started: BTreeSet<u16>,
    workers: Subtasks,
}

impl Worker for Starter {
    async fn round(&mut self) -> Round {
        let (jobs, view) = (&self.jobs, self.jobs.runtime.view());
        for service in jobs.runtime.services() {
            let entry = view.map().services().get(service.name());
            if entry.is_some_and(|entry| entry.has_tasks) && self.started.insert(service.index) {
                let (views, started) = (jobs.runtime.router.views(), jobs.started.subscribe());
                let runner = Runner::new(jobs, service);
                self.workers
                    .spawn(worker::run((views.clone(), started), runner));
                self.workers
                    .spawn(worker::run(views, Filler::new(jobs, service)));
            }
        }
        Ok(Next::OnChange)
    }

    async fn woken(&mut self) {
        self.workers.next_end().await;
    }
}
