//! The commands that the host adds to a guest with queues, and the names by which it finds a queue.
//!
//! The first argument of each command is the key of the queue's entity, `queue:NAME`. Each queue
//! has its own command `NAME.PUSH key options arg…`, so that a rollout sees queues come and go like
//! any command. No command reads the guest's declarations, so all versions give the same results.

use vnode_protocol::app::Visibility;
use vnode_protocol::app::host_commands::PUSH_SUFFIX;
use vnode_protocol::descriptor::CommandKind;

const KEY_PREFIX: &str = "queue:";
const TIMER_PREFIX: &[u8] = b"\xffitems:";
/// The longest name of a queue, which leaves room for the suffix in a command's name.
pub const NAME_BYTES_MAX: usize = 32 - PUSH_SUFFIX.len();

/// Why a queue cannot be used in a cluster that has older nodes.
pub const NEEDS_LEVEL: &str = "queues need feature level 5; finish upgrading all nodes to 0.1.4";

/// The key of a queue's entity.
pub fn key_of(name: &str) -> String {
    format!("{KEY_PREFIX}{name}")
}

/// The name of the queue with this key, if a queue can have that name.
pub fn name_in(key: &[u8]) -> Option<&str> {
    let name = str::from_utf8(key).ok()?.strip_prefix(KEY_PREFIX)?;
    let is_allowed = |byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'_');
    ((1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)).then_some(name)
}

/// The command that adds an item to a queue.
pub fn push_command(name: &str) -> String {
    format!("{name}{PUSH_SUFFIX}")
}

/// The queue to which this command pushes, if the guest has that queue.
pub fn pushed_queue(command: &str) -> Option<&str> {
    command.strip_suffix(PUSH_SUFFIX)
}

/// The name of a queue's timer. Its command is `QUEUE.TURN key`.
pub fn timer_name(name: &str) -> Vec<u8> {
    [TIMER_PREFIX, name.as_bytes()].concat()
}

/// The queue to which a timer belongs, given its name and its command.
pub fn queue_of_timer<'a>(timer: &'a [u8], command: &str) -> Option<&'a str> {
    let name = timer.strip_prefix(TIMER_PREFIX)?;
    (str::from_utf8(name).ok()).filter(|_| command == Command::Turn.name())
}

/// One of the commands that all queues share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Replies with [`Item::status_json`](crate::Item::status_json), or `null`.
    Status,
    /// See [`Queue::cancel`](crate::Queue::cancel).
    Cancel,
    /// See [`Queue::retry`](crate::Queue::retry).
    Retry,
    /// Stops the starting of items.
    Pause,
    /// Resumes it.
    Resume,
    /// Replies with the encoded [`Head`](crate::Head).
    Show,
    /// Answers an encoded [`Listing`](crate::Listing).
    Items,
    /// Answers an encoded [`Turn`](crate::Turn).
    Turn,
}

/// A command's name, kind, arity, syntax and summary.
pub type Description = (&'static str, CommandKind, i32, &'static str, &'static str);

impl Command {
    /// All of them.
    pub const ALL: [Command; 8] = {
        use Command::{Cancel, Items, Pause, Resume, Retry, Show, Status, Turn};
        [Status, Cancel, Retry, Pause, Resume, Show, Items, Turn]
    };

    /// The command with this name in upper case.
    pub fn named(name: &str) -> Option<Command> {
        Command::ALL.into_iter().find(|one| one.name() == name)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        self.description().0
    }

    /// Who may call it. Only the host may call an internal one.
    pub fn visibility(self) -> Visibility {
        match self {
            Command::Show | Command::Items | Command::Turn => Visibility::Internal,
            _ => Visibility::Trusted,
        }
    }

    /// What the descriptor says of it.
    #[rustfmt::skip]
    pub fn description(self) -> Description {
        use CommandKind::{Read, Write};
        match self {
            Command::Status => ("QUEUE.STATUS", Read, 3, "key id", "The state of an item"),
            Command::Cancel => ("QUEUE.CANCEL", Write, 3, "key id", "Cancel an item"),
            Command::Retry => ("QUEUE.RETRY", Write, 3, "key id", "Run a failed or delayed item"),
            Command::Pause => ("QUEUE.PAUSE", Write, 2, "key", "Start no further items"),
            Command::Resume => ("QUEUE.RESUME", Write, 2, "key", "Start items again"),
            Command::Show => ("QUEUE.SHOW", Read, 2, "key", "The counts of a queue"),
            Command::Items => ("QUEUE.ITEMS", Read, 3, "key listing", "The items in one state"),
            Command::Turn => ("QUEUE.TURN", Write, -2, "key turn", "End and start attempts"),
        }
    }
}
