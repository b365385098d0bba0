//! The commands that the host adds to a guest, and whose arguments hold the guest's own values.

/// Sends an event to a workflow. Its last argument is the payload.
pub const SIGNAL: &str = "WORKFLOW.SIGNAL";

/// Precedes an event's name in the signature whose reply is the type of its payload.
pub const EVENT_PREFIX: &str = "event:";

/// Precedes a workflow's name in the signature whose reply is the type of its result.
pub const RESULT_PREFIX: &str = "result:";

/// Follows a queue's name in the command that pushes to it.
pub const PUSH_SUFFIX: &str = ".PUSH";

/// The position of an item's own arguments in a push, after the queue's key and the options.
pub const ITEM_START: usize = 2;
