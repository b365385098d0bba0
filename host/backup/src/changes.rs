//! Follows the changes of a service from the moment at which a backup begins to read it.

use vnode_api::backup::{ChangesQuery, ChangesStep};

use crate::error::random_id;
use crate::format::Page;
use crate::{Cluster, Error};

/// The cluster's tracking of one service's changes. It ends when it is dropped.
pub(crate) struct Tracker<'a> {
    cluster: &'a dyn Cluster,
    service: &'a str,
    reader: u64,
    position: Vec<u8>,
}

impl<'a> Tracker<'a> {
    /// Returns `None` if the cluster cannot track changes.
    pub(crate) fn begin(cluster: &'a dyn Cluster, service: &'a str) -> Result<Option<Self>, Error> {
        let mut tracker = Tracker {
            cluster,
            service,
            reader: random_id()?,
            position: Vec::new(),
        };
        Ok(tracker.step(ChangesStep::Begin)?.map(|_| tracker))
    }

    /// Passes the changed rows to `take`, page by page, until each range has been up to date at
    /// some moment during this call. Returns false if changes were lost.
    pub(crate) fn catch_up(
        &mut self,
        mut take: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        while let Some(rows) = self.step(ChangesStep::Next)? {
            if rows.is_empty() {
                return Ok(true);
            }
            take(&rows)?;
        }
        Ok(false)
    }

    fn step(&mut self, step: ChangesStep) -> Result<Option<Vec<u8>>, Error> {
        let reader = self.reader;
        let query = ChangesQuery { reader, step };
        let Some(answer) = self.cluster.changes(self.service, query, &self.position)? else {
            return Ok(None);
        };
        let page = Page::decode(&answer)?;
        self.position = page.next.to_vec();
        Ok(Some(page.corrections.to_vec()))
    }
}

impl Drop for Tracker<'_> {
    fn drop(&mut self) {
        if !self.position.is_empty() {
            // Ignore a failure, since replicas drop a watch that is no longer read.
            drop(self.step(ChangesStep::End));
        }
    }
}
