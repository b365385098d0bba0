//! The routes for partition transfers.

use crate::transfers::{
    LimitRequest, LimitsChanged, PauseRequest, RepairRequest, RepairStarted, Transfers,
};

routes! {

tag "transfers";

/// List transfers
GET "/v1/transfers" needs Cluster(Read);
fn list_transfers() -> Transfers {
    200: "The transfers of all nodes",
}

/// Set the limits on partition transfers
POST "/v1/transfers/limit" needs Cluster(Admin);
fn limit_transfers() body(LimitRequest) -> LimitsChanged {
    200: "The transfer limits that are now in effect",
    422: "A limit is invalid",
}

/// Pause transfers
POST "/v1/transfers/pause" needs Cluster(Admin);
fn pause_transfers() body(PauseRequest) -> LimitsChanged {
    200: "The transfer limits that are now in effect",
}

/// Resume transfers
POST "/v1/transfers/resume" needs Cluster(Admin);
fn resume_transfers() body(PauseRequest) -> LimitsChanged {
    200: "The transfer limits that are now in effect",
}

/// Refill a partition from its other replicas
POST "/v1/transfers/repair" needs Cluster(Admin);
fn repair_partition() body(RepairRequest) -> RepairStarted {
    200: "The repair has begun",
    404: "The partition does not exist",
    409: "The partition cannot be repaired now",
}

}
