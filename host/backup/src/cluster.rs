//! What a backup needs from its caller.

use std::ops::ControlFlow;

use vnode_api::backup::{Catalog, HoldRequest, LoadQuery, ReadQuery, RestoreRequest};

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
    /// Adds the services of a restore.
    fn begin_restore(&self, request: &RestoreRequest) -> Result<(), ClusterError>;
    /// Stores rows in one of them.
    fn load(&self, service: &str, query: &LoadQuery, rows: &[u8]) -> Result<(), ClusterError>;
    /// Has them serve.
    fn finish_restore(&self, request: &RestoreRequest) -> Result<(), ClusterError>;
}
