//! The errors with which a command can fail. To decide what to do about one, use its
//! [`fault`](Failure::fault), which is the same on every node.

use std::sync::Arc;
use std::time::Duration;

use vnode_cluster::worker::Stop;
use vnode_protocol::fault::{Cause, Code, Fault};
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_protocol::resp::write;
use vnode_replica::ReplicaError;
use vnode_ring::PartitionId;
use vnode_store::StoreError;
use vnode_wasm::{GuestError, Refusal, VnodeState};

use crate::stats::Ended;

/// The reason that a command failed. `Display` gives the message that follows the error code.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// The guest refused the command.
    #[error("{message}")]
    Refused {
        /// The error code.
        code: String,
        /// The error message.
        message: String,
    },
    /// The guest trapped, or violated the rules of the guest interface.
    #[error("vnode {partition}: {why}; nothing was stored, and the guest was restarted")]
    Trap {
        /// The vnode.
        partition: PartitionId,
        /// The guest's panic message, or the trap.
        why: String,
    },
    /// The guest exceeded its time budget.
    #[error(
        "guest exceeded its time limit of {} on '{command}' (command_budget); the command's \
         changes were dropped",
        humantime::format_duration(*.budget)
    )]
    Deadline {
        /// The command.
        command: String,
        /// The time budget that the command exceeded.
        budget: Duration,
    },
    /// The vnode's mailbox is full.
    #[error(
        "vnode {partition} has {queued} commands queued (mailbox_commands_max); retry with backoff"
    )]
    Busy {
        /// The vnode's partition.
        partition: PartitionId,
        /// The number of queued commands.
        queued: usize,
    },
    /// The vnode's guest failed to start.
    #[error("the guest of vnode {partition} of {service} does not start: {why}")]
    Down {
        /// The vnode.
        partition: PartitionId,
        /// The vnode's service.
        service: Arc<str>,
        /// The error from the guest's start.
        why: String,
    },
    /// The store rejected the operation or failed.
    #[error("vnode {partition}: {why}")]
    Store {
        /// The vnode's partition.
        partition: PartitionId,
        /// The store's error message.
        why: String,
    },
    /// The vnode, its store, or a channel on which the command publishes is temporarily overloaded.
    #[error("vnode {partition}: {why}")]
    Full {
        /// The vnode.
        partition: PartitionId,
        /// The store's error message.
        why: String,
    },
    /// A size limit was exceeded.
    #[error("{0}")]
    TooBig(String),
    /// The request is invalid.
    #[error("{0}")]
    Usage(String),
    /// The guest version that is active on some or all partitions does not define the command.
    #[error("{0}")]
    NotActive(String),
    /// The disk failed after the write was applied but before it was durable.
    #[error("the write was applied, but may be lost because the disk failed before syncing it")]
    NotDurable,
    /// The partition is changing owner, and no node serves it at the moment.
    #[error("partition {partition} is changing owner; retry")]
    Moving {
        /// The partition.
        partition: PartitionId,
    },
    /// The ring was resized during a coverage command that writes.
    #[error(
        "the ring was resized while the command ran, so the command may have been applied only \
         in part; retry if repeating it is safe"
    )]
    Resized,
    /// The node that was running the command disconnected.
    #[error("{node} disconnected during the command; the command may have been executed")]
    PeerGone {
        /// The node.
        node: String,
    },
    /// The node that should run the command is unreachable.
    #[error("{node} cannot be reached; retry")]
    Unreachable {
        /// The unreachable node.
        node: String,
    },
    /// No node that can serve the partition is up.
    #[error("no node that could serve partition {partition} is up")]
    NobodyUp {
        /// The partition.
        partition: PartitionId,
    },
    /// Too few replicas replied to reach the quorum.
    #[error("{0}")]
    NoReplicas(String),
    /// A coverage command cannot reach part of the ring.
    #[error("coverage incomplete: {0}")]
    Incomplete(String),
    /// An RPC to another node failed.
    #[error("{0}")]
    Unanswered(String),
    /// An error relayed from another node, or any other error of the host in that form.
    #[error("{message}")]
    Elsewhere {
        /// The error code.
        code: String,
        /// The error message.
        message: String,
    },
    /// Too many commands to another node are in flight.
    #[error("{waiting} commands are already in flight to {node}; retry with backoff")]
    PeerBusy {
        /// The node that the commands were sent to.
        node: String,
        /// The number of commands in flight.
        waiting: usize,
    },
    /// The node is draining, or its executor has stopped.
    #[error("the node is draining; retry on another node")]
    Draining,
    /// No reply arrived in time.
    #[error("no answer within {} ({limit})", humantime::format_duration(*.within))]
    Timeout {
        /// How long the node waited.
        within: Duration,
        /// The name of the setting that defines the timeout.
        limit: &'static str,
    },
    /// A strong range is unavailable, and the command had no effect.
    #[error(
        "range {partition} has no primary that can reach its in-sync set, so this attempt wrote \
         nothing; check that a majority of the nodes are up and connected"
    )]
    NoPrimary {
        /// The range.
        partition: PartitionId,
    },
    /// A write to a strong range was sent to the in-sync set but is not confirmed yet.
    #[error(
        "the in-sync set of range {partition} has not confirmed the write, which may still take \
         effect; read the key to check, or retry if the write had an idempotency token"
    )]
    Unconfirmed {
        /// The range.
        partition: PartitionId,
    },
}

impl From<ReplicaError> for Failure {
    fn from(error: ReplicaError) -> Failure {
        Refusal::from(error).into()
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure.to_string())
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::of_refused(&refusal.fault())
    }
}

/// Converts a fault into a failure of the host. For a failure that counts as the guest's, see
/// [`Failure::of_refused`].
impl From<Fault<'_>> for Failure {
    fn from(fault: Fault<'_>) -> Failure {
        let (code, message) = (fault.word().into(), fault.text().into());
        Failure::Elsewhere { code, message }
    }
}

impl Failure {
    /// Converts the error of a failed guest call for `command` on `partition`.
    pub fn of_guest(
        error: GuestError,
        partition: PartitionId,
        command: &str,
        budget: Duration,
    ) -> Failure {
        match error {
            GuestError::Deadline => Failure::Deadline {
                command: command.to_ascii_lowercase(),
                budget,
            },
            GuestError::TooBig(why) => Failure::TooBig(why),
            other => Failure::Trap {
                partition,
                why: other.to_string(),
            },
        }
    }

    /// Converts the error with which a guest has refused a command. If the guest has only passed on
    /// that a channel is congested, the failure is the host's, so that the command is tried again.
    pub(crate) fn of_refusal((code, message): (String, String), state: &VnodeState) -> Failure {
        match code == Code::Busy.word() && state.interference.has_met_congestion {
            true => Failure::Full {
                partition: state.partition(),
                why: message,
            },
            false => Failure::Refused { code, message },
        }
    }

    /// Converts a fault into a refusal, which is stored as the command's reply and uses up an
    /// attempt of its task. A damaged file is not treated as a refusal, because a retry can reach
    /// another copy.
    pub fn of_refused(fault: &Fault<'_>) -> Failure {
        let (code, message) = (fault.word().into(), fault.text().into());
        match fault.cause {
            Cause::Damage => Failure::Elsewhere { code, message },
            _ => Failure::Refused { code, message },
        }
    }

    /// A refusal with one of the host's codes.
    pub fn refused(code: Code, message: impl Into<String>) -> Failure {
        Failure::of_refused(&Fault::new(code, message.into()))
    }

    /// Its code, cause and effect.
    pub fn fault(&self) -> Fault<'_> {
        let own = |code| Fault::new(code, self.to_string());
        match self {
            Failure::Refused { code, message } | Failure::Elsewhere { code, message } => {
                Fault::decode(code, message)
            }
            Failure::Deadline { .. } => own(Code::Timeout).with_cause(Cause::CommandTimeLimit),
            Failure::Timeout { .. } => own(Code::Timeout).with_cause(Cause::NoAnswer),
            _ => own(Code::of(self.code().as_bytes())),
        }
    }

    /// Parses the error in another vnode's reply.
    pub fn of_answer(answer: &[u8]) -> Failure {
        match Value::parse(answer, &ReplyLimits::default()) {
            Ok(Value::Error { code, message }) => Failure::Elsewhere { code, message },
            _ => Failure::Usage("cannot decode the reply of a replica".into()),
        }
    }

    /// Converts the store's error for a rejected write batch.
    pub fn of_store(error: &StoreError, partition: PartitionId) -> Failure {
        let why = error.to_string();
        match error {
            StoreError::Busy { .. } => Failure::Full { partition, why },
            _ if let Some(fault) = vnode_wasm::fault_of_store(error) => Failure::of_refused(&fault),
            _ => Failure::Store { partition, why },
        }
    }

    /// Whether the command had no effect and the failure is transient, caused by partitions moving
    /// or nodes going up or down.
    pub fn is_transient(&self) -> bool {
        (self.is(Code::TryAgain) || self.is(Code::ClusterDown))
            && !matches!(self, Failure::Draining)
    }

    /// The name under which [`Self::is_transient`] was first released, kept for compatibility.
    #[deprecated(since = "0.1.2", note = "renamed to `is_transient`")]
    pub fn passes(&self) -> bool {
        self.is_transient()
    }

    /// The outcome category under which the metrics count this failure.
    pub fn ended(&self) -> Ended {
        match self {
            Failure::Trap { .. } => Ended::Trap,
            Failure::Deadline { .. } | Failure::Timeout { .. } => Ended::Timeout,
            Failure::Busy { .. } | Failure::PeerBusy { .. } | Failure::Full { .. } => Ended::Busy,
            _ => Ended::Error,
        }
    }

    /// Whether the guest itself refused or failed the command. Such a command had no effect.
    #[doc(hidden)]
    pub fn is_of_guest(&self) -> bool {
        use Failure::{Deadline, Refused, TooBig, Trap};
        matches!(
            self,
            Refused { .. } | Trap { .. } | Deadline { .. } | TooBig(_)
        )
    }

    /// The error code, which is the first word of the RESP error.
    pub fn code(&self) -> &str {
        let code = match self {
            Failure::Refused { code, .. } | Failure::Elsewhere { code, .. } => return code,
            Failure::Trap { .. } => Code::GuestTrap,
            // These failures do not use the code `TRYAGAIN`, because client libraries retry that
            // code automatically, and a retry is unsafe here.
            Failure::Deadline { .. }
            | Failure::Timeout { .. }
            | Failure::Resized
            | Failure::Unconfirmed { .. }
            | Failure::PeerGone { .. } => Code::Timeout,
            Failure::Busy { .. } | Failure::PeerBusy { .. } | Failure::Full { .. } => Code::Busy,
            Failure::TooBig(_) => Code::TooBig,
            Failure::Draining | Failure::Moving { .. } | Failure::Unreachable { .. } => {
                Code::TryAgain
            }
            Failure::NoReplicas(_) => Code::NoReplicas,
            Failure::NotActive(_) => Code::NotActive,
            Failure::NobodyUp { .. }
            | Failure::NoPrimary { .. }
            | Failure::Incomplete(_)
            | Failure::Unanswered(_) => Code::ClusterDown,
            Failure::Down { .. }
            | Failure::Store { .. }
            | Failure::Usage(_)
            | Failure::NotDurable => Code::Err,
        };
        code.word()
    }

    /// Whether it has this code.
    pub fn is(&self, code: Code) -> bool {
        self.code() == code.word()
    }

    /// Appends the failure to `out` as a RESP error.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Failure::Refused { code, message } | Failure::Elsewhere { code, message } => {
                write::error(out, code, message);
            }
            _ => write::error(out, self.code(), &self.fault().text()),
        }
    }
}
