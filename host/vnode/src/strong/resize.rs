//! Copies a strong range to the vnodes of a resized ring on the same node.
//!
//! A target vnode receives the rows first, and the range's replication position last. From then on
//! it takes part in strong replication, and ignores further pages.

use vnode_ring::strong::{Page, Position, Rows, Span};

use crate::Vnode;
use crate::failure::Failure;

impl Vnode {
    /// Reads the next page of the range's rows. `rest` tracks the spans that are still unread; pass
    /// `None` in the first call.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn next_page(&mut self, rest: &mut Option<Vec<Span>>) -> Result<Page, Failure> {
        let partition = self.partition;
        let replica = self.replica().ok_or(Failure::Draining)?;
        let spans = rest.get_or_insert_with(|| vec![replica.whole_range()]);
        let why = "cannot read the range's rows".into();
        replica
            .read_page(spans)
            .ok_or(Failure::Store { partition, why })
    }

    /// Applies the rows of a page that belong to this vnode's range. Returns false if another call
    /// is needed to finish the page.
    ///
    /// # Errors
    /// If the store rejects the write.
    pub fn inherit_page(&mut self, page: &Page) -> Result<bool, Failure> {
        let replica = self.replica().ok_or(Failure::Draining)?;
        if replica.stored_position(0).map_err(refusal)?.is_some() {
            return Ok(true);
        }
        let is_whole = replica.stage_overwrite(&[], page)?;
        replica.commit_locally().map_err(refusal)?;
        Ok(is_whole)
    }

    /// Returns the replication position that is stored with the rows, if it belongs to `cluster`.
    ///
    /// # Errors
    /// If the position cannot be read.
    pub fn position(&mut self, cluster: u64) -> Result<Option<Position>, Failure> {
        let stored = self
            .replica()
            .ok_or(Failure::Draining)?
            .stored_position(cluster);
        Ok(stored.map_err(refusal)?.flatten())
    }

    /// Finishes the copy by storing the rows' replication position.
    ///
    /// # Errors
    /// If the store rejects the write.
    pub fn inherit_position(
        &mut self,
        cluster: u64,
        position: Option<Position>,
    ) -> Result<(), Failure> {
        let replica = self.replica().ok_or(Failure::Draining)?;
        if replica.stored_position(cluster).map_err(refusal)?.is_none() {
            replica.roll_back();
            replica.stage_position(cluster, position).map_err(refusal)?;
            replica.commit_locally().map_err(refusal)?;
        }
        Ok(())
    }
}

fn refusal(error: vnode_store::StoreError) -> Failure {
    vnode_wasm::Refusal::from(error).into()
}
