//! Re-exports items under their module paths from release 0.1.0, when the host was one crate.
//! Nothing in the workspace uses these paths.
//!
//! Methods that were renamed or moved after 0.1.0 are kept in the `compat` module of the crate that
//! defines their type. `tests/released_api/` refers to every released item.

#![allow(
    deprecated,
    missing_docs,
    reason = "this module only re-exports items under their deprecated names"
)]

pub use {vnode_cluster as cluster, vnode_ring as ring};

#[deprecated(since = "0.1.1", note = "use the crate vnode-bench")]
pub mod bench {
    pub use vnode_bench::Fault;
}

#[deprecated(since = "0.1.1", note = "use the crate vnode-config")]
pub mod config {
    pub use vnode_config::{
        Config, ConfigError, Demands, FileContents, GuestSource, HashId, Kind, Layers, Limits,
        LogFormat, N_MAX, Origin, Replication, SETTINGS, ServiceSettings, Setting, StorageKind,
        SyncMode, setting,
    };
}

#[deprecated(
    since = "0.1.1",
    note = "use the crates vnode-runtime, vnode-handoff, vnode-rollout and vnode-server"
)]
pub mod coordinator {
    pub use vnode_runtime::router::route::Route;
    pub use vnode_runtime::{Limits, Stamps};
    pub use vnode_server::coordinator::Coordinator;
    pub mod carry {
        pub use vnode_server::compat::carry;
    }
    pub mod complaints {
        pub use vnode_server::compat::tell;
    }
    pub mod coverage {
        pub use vnode_runtime::router::coverage::Part;
    }
    pub mod entropy {
        pub use vnode_server::compat::exchange;
    }
    pub mod front {
        pub use vnode_runtime::registry::command_table::CommandTable as Front;
    }
    pub mod healing {
        pub use vnode_runtime::replication::repair_metrics::RepairMetrics as Healing;
    }
    pub mod hints {
        pub use vnode_runtime::replication::hints::Hint;
        pub use vnode_server::compat::hand_back;
    }
    pub mod holdings {
        pub use vnode_handoff::partition_sizes::PartitionSizes as Holdings;
    }
    pub mod problems {
        pub use vnode_server::health::{Problem, verdict};
    }
    pub mod reaping {
        pub use vnode_server::compat::reap;
    }
    pub mod repair {
        pub use vnode_server::compat::fill;
    }
    pub mod resize {
        pub use vnode_handoff::resize::{KeepRing, Resizing};
        pub use vnode_server::compat::tend;
    }
    pub mod rollouts {
        pub use vnode_rollout::driver::{Gate, news, nodes};
        pub use vnode_server::compat::drive;
    }
    pub mod schemas {
        pub use vnode_server::compat::keep_up;
    }
    pub mod shadows {
        pub use vnode_rollout::shadows::Asked;
    }
    pub mod swap {
        pub use vnode_rollout::swap::{PAUSE_BUCKETS_US, Pauses};
    }
    pub mod trace {
        pub use ::vnode::trace::{
            Step, Trace, first_word, sign, signed, steps_of, traced, with_steps,
        };
    }
    pub mod transfer_status {
        pub use vnode_handoff::status::{ClusterTransfers, TransferState, TransferStatus};
    }
    pub mod transfers {
        pub use vnode_handoff::transfers::{Phase, Totals, Transfer, Transfers};
        pub use vnode_runtime::replication::transfer::{Amount, Kind, Limits, Which};
    }
    pub mod versions {
        pub use vnode_server::compat::follow;
    }
    pub mod wishes {
        pub use vnode_runtime::router::options::{RequestOptions as Wishes, WithOptions as Wished};
    }
}

#[deprecated(since = "0.1.1", note = "use the crate vnode-store")]
pub mod data_dir {
    pub use vnode_store::data_dir::{DataDir, DataDirError, Identity};
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-protocol` crate"
)]
pub mod descriptor {
    pub use vnode_protocol::descriptor::{
        Aggregate, COMMANDS_MAX, CommandKind, CommandSpec, Descriptor, DescriptorError, KeyRange,
        MergePolicy, Quorum,
    };
    pub mod changes {
        pub use vnode_protocol::descriptor::changes::{Changed, Changes};
    }
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-runtime` crate"
)]
pub mod executor {
    pub use vnode_runtime::client::connection::Connections;
    pub use vnode_runtime::peer::inbound::Arriving;
    pub use vnode_runtime::scheduler::executor::Executor;
    pub use vnode_runtime::scheduler::inbox::{Inbox, Message};
    pub mod about {
        pub use vnode_server::about::About;
    }
    pub mod load {
        pub use vnode_runtime::scheduler::load::first_with_time;
    }
    pub mod seats {
        pub use vnode_runtime::scheduler::cell::{
            CellView as SeatView, NO_CELL as NO_SEAT, VnodeTable as Seats,
        };
    }
    pub mod slow {
        pub use ::vnode::request::Given;
        pub use vnode_runtime::scheduler::blocking_pool::{
            BlockingPool as Pool, PageRequest, Work,
        };
        pub use vnode_server::compat::Loan;
    }
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-server` crate"
)]
pub mod http {
    pub use vnode_server::http::{router, serve};
    pub mod join {
        pub use vnode_server::http::join::peer_address;
    }
}

#[deprecated(since = "0.1.1", note = "use the crate vnode-wasm")]
pub mod library {
    pub use vnode_wasm::component_store::{
        ComponentStore as Library, ComponentStoreError as LibraryError,
    };
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-server` crate"
)]
pub mod metrics {
    pub use vnode_server::metrics::{CommandTotals, Metrics, classic, peak_bytes, resident_bytes};
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-runtime` crate"
)]
pub mod net {
    pub use vnode_runtime::peer::net::*;
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-server` crate"
)]
pub mod node {
    pub use vnode_server::node::{
        Addresses, BUILT_IN, GuestError, Node, NodeError, Shared, component, inspect, run,
    };
    #[cfg(feature = "sim")]
    pub mod simulated {
        pub use vnode_server::node::simulated::{Setup, run};
    }
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-protocol` crate"
)]
pub mod resp {
    pub use vnode_protocol::resp::Protocol;
    pub mod builtin {
        pub use vnode_protocol::resp::builtin::{
            After, Builtin, Gate, Next, NodeCommand, TABLE, dispatch, unknown_command, wrong_arity,
        };
    }
    pub mod catalog {
        pub use vnode_protocol::resp::catalog::{Catalog, GuestCommand, Target};
    }
    pub mod codec {
        pub use vnode_protocol::resp::codec::{
            Args, Limits, Progress, ProtocolError, REQUEST_BYTES_MAX, Skip, TooBig, Words, parse,
        };
    }
    pub mod facts {
        pub use vnode_protocol::resp::facts::{
            ClusterCounters, CommandCounters, Counters, Facts, GuestCounters, PasswordCheck,
        };
    }
    pub mod session {
        pub use vnode_protocol::resp::session::{ClientInfo, Session};
    }
    pub mod value {
        pub use vnode_protocol::resp::value::Value;
    }
    pub mod wire {
        pub use vnode_protocol::resp::wire::{
            DEPTH_MAX, ReplyError, ReplyLimits, check, is_code, transcode,
        };
    }
    pub mod write {
        pub use vnode_protocol::resp::write::{
            array, big_number, boolean, bulk, count, double, error, int, map, nil, ok, set, simple,
            verbatim,
        };
    }
}

#[deprecated(
    since = "0.1.1",
    note = "this module has moved to the `vnode-server` crate"
)]
pub mod stats {
    pub use vnode_server::stats::{EVERY, Sample, ServiceSample, Stats, keep};
}

#[deprecated(since = "0.1.1", note = "use the crate vnode-store")]
pub mod store {
    #[cfg(feature = "sim")]
    pub use vnode_store::Simulated;
    pub use vnode_store::{
        Acknowledge, Ahead, BATCH_BYTES_MAX, Batch, Change, Changes, Commit, DiskSettings, Dot,
        Durability, Durable, Engine, Health, KEY_BYTES_MAX, Liveness, Mark, OBJECT_BYTES_MAX, Page,
        RowKey, Scan, Stats, Store, StoreError, Verdict, Visit,
    };
}

#[deprecated(since = "0.1.1", note = "this module has moved to the `vnode` crate")]
pub mod vnode {
    pub use ::vnode::{Call, Figures, Ran, Vnode};
    pub mod call {
        pub use ::vnode::call::{BatchMember as Party, Call, run_together};
    }
    pub mod comparison {
        pub use ::vnode::comparison::{Command, Comparison, Seen, Standing};
    }
    pub mod edition {
        pub use ::vnode::guest_version::{Counters, GuestVersion as Edition};
    }
    pub mod failure {
        pub use ::vnode::failure::Failure;
    }
    pub mod replica {
        pub use ::vnode::replica::{
            DONE, Fetched, Summed, done, fetched, is_done, leaves, listed, page, page_checksum,
        };
    }
    pub mod request {
        pub use ::vnode::request::{
            Consistency, Entrusted, Entruster, Held, HeldReplies, LinkEnd, Looked, Replies, Reply,
            ReplyTo, Request, Work, Written,
        };
    }
    pub mod service {
        pub use ::vnode::service::{CommandStats, DURATION_BUCKETS_US, Ended, Service};
    }
    pub mod words {
        pub use ::vnode::args::CommandArgs as Words;
    }
}

#[deprecated(since = "0.1.1", note = "use the crate vnode-wasm")]
pub mod wasm {
    pub use vnode_wasm::{
        Answer, Compared, CompileCache, CoveragePage, Digests, Done, Effect, Effects, Engine,
        FrameHead, FrameWriter, Guest, GuestBacktrace as Frames, GuestError, Hook, Instance,
        Limits, LoadError, Placement, Refusal, Schemas, Scope, TypedCommand, Values, VnodeState,
        Written, answers, digest_of, interface, sanitize_refusal,
    };
}
