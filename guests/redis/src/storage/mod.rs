//! How Redis values are stored in rows.
//!
//! Every key has one main row, its [`Head`]. A [`Collection`] stores the roots of its [`Tree`]s in
//! that row. Every other tree node is stored in a private row, called a page. [`reclaim`] deletes
//! the pages that no head refers to any more.

pub(crate) mod codec;
mod collection;
mod dict;
pub(crate) mod expiry;
mod field_deadlines;
mod head;
mod node;
mod pages;
pub(crate) mod reclaim;
#[cfg(test)]
mod tests;
mod text;
mod tree;

pub(crate) use collection::Collection;
pub(crate) use dict::Dict;
pub(crate) use head::{Head, Type, writes};
pub(crate) use node::{Entry, Target};
pub(crate) use reclaim::erase;
pub(crate) use text::Text;
pub(crate) use tree::{Direction, Tree};
