//! How values are stored in rows.
//!
//! Every key has one row, its [`Head`]. A [`Collection`] keeps the roots of its [`Tree`]s there,
//! and all other nodes in private rows, its pages. [`reclaim`] deletes the pages that no head
//! refers to any more.

mod codec;
mod collection;
mod dict;
mod head;
mod node;
mod pages;
pub(crate) mod reclaim;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use collection::Collection;
pub(crate) use dict::Dict;
pub(crate) use head::{Head, Type};
pub(crate) use node::{Entry, Target};
pub(crate) use tree::{Direction, Tree};
