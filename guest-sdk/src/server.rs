//! For a vnode that stands in for a data server, whose clients expect numbered databases,
//! `CONFIG SET` and large values. Guests that call these functions need host 0.1.2.
//!
//! Each database has its own keys. The [`store`](crate::store) accesses those of the current
//! database, while all databases share the private rows.
//!
//! ```
//! use guest_sdk::prelude::*;
//! use guest_sdk::server::{self, Server};
//! use guest_sdk::testing::TestVnode;
//!
//! #[derive(Default)]
//! struct Shelves;
//!
//! impl Vnode for Shelves {
//!     const NAME: &'static str = "shelves";
//!     const CONSISTENCY: Consistency = Consistency::Strong;
//!     const SERVER: Server = Server::NONE.databases(2);
//!     const COMMANDS: &'static [CommandSpec] =
//!         &[write("ARCHIVE").arity(3).key(1), read("GET").arity(2).key(1)];
//!
//!     fn handle(&mut self, command: &Command) -> Result<Reply> {
//!         if command.name() == "ARCHIVE" {
//!             server::select(1)?;
//!             store::put(command.bytes(1)?, command.bytes(2)?)?;
//!         }
//!         Ok(store::get(command.bytes(1)?)?.into())
//!     }
//! }
//!
//! let mut shelves = TestVnode::<Shelves>::new();
//! shelves.call("ARCHIVE report 2025")?;
//! assert_eq!(shelves.call("GET report")?, Reply::Nil);
//! shelves.select(1);
//! assert_eq!(shelves.call("GET report")?, "2025");
//! # Ok::<(), Error>(())
//! ```

use std::time::Duration;

#[cfg(target_family = "wasm")]
use crate::bindings::vnode::host::keyspace as host;
pub use crate::bindings::vnode::host::keyspace::Event;
use crate::effects::milliseconds;
#[cfg(not(target_family = "wasm"))]
use crate::memory::keyspace as host;
use crate::service_bindings::exports::vnode::host::server as wit;
use crate::store::defer_if_batched;
use crate::{Result, Vnode};

/// What a vnode declares in [`SERVER`](Vnode::SERVER). Four rules apply once it declares anything:
///
/// - A `read` or `write` that is called without keys runs as if the empty key were its key.
/// - `WATCH` covers the row of its key, and no other row of the key's tag.
/// - A command that fails with the code `OOM` discards its whole transaction.
/// - With single placement, a coverage command may be part of a transaction. There
///   [`handle`](Vnode::handle) runs it, in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Server {
    single_placement: bool,
    pub(crate) large_limits: bool,
    pub(crate) databases: u8,
    settings: &'static [Setting],
}

/// A key of the service's [configuration](crate::config) that `CONFIG GET` reads and `CONFIG SET`
/// changes. A vnode rejects a value by failing in [`init`](Vnode::init).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The key, in lower case.
    pub name: &'static str,
    /// The value while the key is not set.
    pub default: &'static str,
    /// Whether the value is a size such as `100mb`, which `CONFIG GET` shows in bytes.
    pub is_size: bool,
}

impl Server {
    /// Declares nothing.
    pub const NONE: Server = Server {
        single_placement: false,
        large_limits: false,
        databases: 1,
        settings: &[],
    };

    /// Gives a new strong service single placement, unless the operator chooses otherwise or the
    /// cluster hashes by slots.
    pub const fn single_placement(mut self) -> Server {
        self.single_placement = true;
        self
    }

    /// Asks for the host's higher defaults for sizes, memory and CPU time.
    pub const fn large_limits(mut self) -> Server {
        self.large_limits = true;
        self
    }

    /// Sets the number of databases that `SELECT` accepts.
    pub const fn databases(mut self, count: u8) -> Server {
        self.databases = count;
        self
    }

    /// Declares the settings that clients can read and change.
    pub const fn settings(mut self, settings: &'static [Setting]) -> Server {
        self.settings = settings;
        self
    }
}

/// The declaration of a vnode; `None` if neither it nor any of its commands declares anything.
pub(crate) fn declaration<T: Vnode>() -> Option<wit::Declaration> {
    let specs = T::COMMANDS.iter().enumerate();
    let commands = specs.filter_map(|(index, spec)| T::details(index).traits(spec.name));
    let (server, commands) = (T::SERVER, Vec::from_iter(commands));
    let lower = |setting: &Setting| wit::Setting {
        name: setting.name.into(),
        default: setting.default.into(),
        is_size: setting.is_size,
    };
    (server != Server::NONE || !commands.is_empty()).then(|| wit::Declaration {
        single_placement: server.single_placement,
        large_limits: server.large_limits,
        databases: server.databases,
        settings: server.settings.iter().map(lower).collect(),
        commands,
    })
}

/// The current database. A command starts in the one that its client has selected; timers and
/// messages start in the one that clients know as 0.
pub fn database() -> Result<u8> {
    defer_if_batched()?;
    Ok(host::database())
}

/// Changes the current database for the rest of the command.
pub fn select(database: u8) -> Result<()> {
    defer_if_batched()?;
    Ok(host::select(database)?)
}

/// The databases, in the order of the numbers that clients know them by. Until [`swap`] is called,
/// those are the numbers that [`database`] and [`select`] use, which never change.
pub fn order() -> Result<Vec<u8>> {
    defer_if_batched()?;
    Ok(host::order()?)
}

/// Exchanges the databases that clients know by two numbers, in constant time. The command
/// continues under the number that it had. It needs single placement. The order is stored in a row
/// under [`range_prefix`], which a migration must leave unchanged.
pub fn swap(first: u8, second: u8) -> Result<()> {
    defer_if_batched()?;
    Ok(host::swap(first, second)?)
}

/// Whether the service has single placement, so that a command can access every key.
pub fn is_single() -> Result<bool> {
    defer_if_batched()?;
    Ok(host::is_single())
}

/// A [private prefix](crate::store::private_prefix) that every command of this range can access.
/// With single placement it never changes. Otherwise a resize can make its rows unreachable.
pub fn range_prefix() -> Result<Vec<u8>> {
    defer_if_batched()?;
    Ok(host::range_prefix())
}

/// The approximate size of the range's committed rows, in all databases.
pub fn stored_bytes() -> Result<u64> {
    defer_if_batched()?;
    Ok(host::stored_bytes())
}

/// Deletes the keys of one page of a [scan](crate::store::scan), in the current database or in all.
/// Returns the cursor of the next page.
pub fn clear(cursor: Option<&[u8]>, every_database: bool) -> Result<Option<Vec<u8>>> {
    defer_if_batched()?;
    Ok(host::clear(cursor, every_database)?)
}

/// Counts an event for `INFO`, even if the command fails afterwards.
pub fn count(event: Event) -> Result<()> {
    defer_if_batched()?;
    host::count(event);
    Ok(())
}

/// Like [`wait`](crate::effects::wait), but the later runs get `args` after the command's name.
/// They must have the same keys. Use it to pin an argument that means "from now on".
pub fn wait_with(timeout: Duration, args: &[Vec<u8>]) -> Result<()> {
    defer_if_batched()?;
    Ok(host::wait_with(milliseconds(timeout), args)?)
}
