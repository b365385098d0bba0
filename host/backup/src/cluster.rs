//! What a backup needs from its caller.

use std::ops::ControlFlow;

use vnode_api::backup::{Catalog, HoldRequest, LeaseRequest, LoadQuery, ReadQuery, RestoreRequest};

/// Why a request to the cluster has failed for good.
pub type ClusterError = Box<dyn std::error::Error + Send + Sync>;

/// Hears the service in hand and the bytes of rows so far, and may stop the work.
pub type Progress<'a> = dyn FnMut(&str, u64) -> ControlFlow<()> + 'a;

/// The routes under `/v1/backups`. The implementation retries where that is safe.
pub trait Cluster: Sync {
    /// The services.
    fn catalog(&self) -> Result<Catalog, ClusterError>;
    /// The component of a service.
    fn component(&self, service: &str) -> Result<Vec<u8>, ClusterError>;
    /// An encoded [`Page`](crate::format::Page), or `None` if the walk has to start again.
    fn read(
        &self,
        service: &str,
        query: &ReadQuery,
        position: &[u8],
    ) -> Result<Option<Vec<u8>>, ClusterError>;
    /// Takes a step of a hold.
    fn hold(&self, request: &HoldRequest) -> Result<(), ClusterError>;
    /// Uploads a component for a restore.
    fn offer(&self, component: &[u8]) -> Result<(), ClusterError>;
    /// Takes a step of a lease. Without it, a restore's lease is renewed only by its loads, and
    /// ends by expiring.
    fn lease(&self, _request: &LeaseRequest) -> Result<(), ClusterError> {
        Ok(())
    }
    /// Adds the services of a restore, beside those that they will replace.
    fn begin_restore(&self, request: &RestoreRequest) -> Result<(), ClusterError>;
    /// Stores rows in one of them.
    fn load(&self, service: &str, query: &LoadQuery, rows: &[u8]) -> Result<(), ClusterError>;
    /// Puts them in place.
    fn finish_restore(&self, request: &RestoreRequest) -> Result<(), ClusterError>;
}
