//! Tables of typed records with secondary indexes, inside one entity. Needs the feature `app`.
//!
//! ```
//! use guest_sdk::table::{AnyIndex, Index, Record, Table};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Book { isbn: u64, title: String, author: String, year: u16 }
//!
//! const BY_TITLE: Index<Book, String> = Index::unique("title", |book| book.title.to_lowercase());
//! const BY_AUTHOR: Index<Book, (String, u16)> =
//!     Index::new("author", |book| (book.author.clone(), book.year));
//!
//! impl Record for Book {
//!     const TABLE: &'static str = "books";
//!     const INDEXES: &'static [&'static dyn AnyIndex<Book>] = &[&BY_TITLE, &BY_AUTHOR];
//!     type Key = u64;
//!
//!     fn key(&self) -> u64 { self.isbn }
//! }
//!
//! let books = Table::<Book>::of("library")?;
//! for (isbn, title, year) in [(7, "Emma", 1815), (9, "Persuasion", 1817)] {
//!     books.insert(&Book { isbn, title: title.into(), author: "Austen".into(), year })?;
//! }
//! assert_eq!(books.find(&BY_TITLE, &"emma".into())?.map(|book| book.isbn), Some(7));
//! let latest = books.by(&BY_AUTHOR).equal("Austen").reverse().limit(1).rows()?;
//! assert_eq!((latest[0].year, books.count()?), (1817, 2));
//! # Ok::<(), guest_sdk::Error>(())
//! ```

mod duplicates;
mod index;
mod key;
mod layout;
mod maintenance;
mod query;
mod shared;

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::index::{AnyIndex, Index};
pub use self::key::SortKey;
use self::key::encode;
use self::layout::Layout;
pub use self::query::{Page, Query};
#[doc(hidden)]
pub use self::shared::commands::{Indexed, IndexedTables};
pub use self::shared::{AnySharedIndex, Found, SharedIndex, SharedPage, SharedQuery};
use crate::{Error, Result, json, store};

/// The type of a table's rows. They are stored as JSON, so a new field needs `#[serde(default)]`.
pub trait Record: Serialize + DeserializeOwned + 'static {
    /// The table's name, which is part of its stored keys.
    const TABLE: &'static str;

    /// The secondary indexes.
    const INDEXES: &'static [&'static dyn AnyIndex<Self>] = &[];

    /// The indexes that span entities.
    const SHARED: &'static [&'static dyn AnySharedIndex<Self>] = &[];

    /// The type of the primary key. With `()`, the table holds at most one record.
    type Key: SortKey;

    /// The primary key.
    fn key(&self) -> Self::Key;
}

/// Implements [`Record`] for a table without indexes, given its name and its primary key.
///
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Comment { article: u64, id: u64 }
/// guest_sdk::record!(Comment in "comments", (u64, u64), |comment| (comment.article, comment.id));
/// ```
#[macro_export]
macro_rules! record {
    ($type:ident in $table:literal, $key_type:ty, |$record:ident| $key:expr) => {
        impl $crate::table::Record for $type {
            const TABLE: &'static str = $table;
            type Key = $key_type;

            fn key(&self) -> Self::Key {
                let $record = self;
                $key
            }
        }
    };
}

/// The records of one type in one entity. Its changes are part of the running command, and a change
/// that fails with `CONFLICT` has not touched the record.
#[derive(Debug)]
pub struct Table<R> {
    layout: Layout,
    /// The entity's key, if the table has shared indexes.
    shared_as: Vec<u8>,
    record: PhantomData<R>,
}

impl<R: Record> Table<R> {
    /// The table of the entity with this key, which must be stored with the running command's key.
    pub fn of(entity: impl AsRef<[u8]>) -> Result<Table<R>> {
        Ok(Table {
            layout: Layout::new(entity.as_ref(), R::TABLE)?,
            shared_as: match R::SHARED {
                [] => Vec::new(),
                _ => entity.as_ref().to_vec(),
            },
            record: PhantomData,
        })
    }

    /// The record with this primary key.
    pub fn get(&self, key: &R::Key) -> Result<Option<R>> {
        self.read(&encode(key))
    }

    /// Whether there is a record with this primary key.
    pub fn contains(&self, key: &R::Key) -> Result<bool> {
        Ok(store::get(self.layout.record(&encode(key)))?.is_some())
    }

    /// Adds a record. Fails with `CONFLICT` if its primary key or a unique value is taken.
    pub fn insert(&self, record: &R) -> Result<()> {
        if self.contains(&record.key())? {
            return Err(Error::conflict(format!(
                "{} already has this key",
                R::TABLE
            )));
        }
        self.change(&encode(&record.key()), None, Some(record))
    }

    /// Adds a record or replaces the one with its primary key, which it returns. Fails with
    /// `CONFLICT` if another record has one of its unique values.
    pub fn put(&self, record: &R) -> Result<Option<R>> {
        let key = encode(&record.key());
        let old = self.read(&key)?;
        self.change(&key, old.as_ref(), Some(record))?;
        Ok(old)
    }

    /// Removes and returns the record with this primary key.
    pub fn delete(&self, key: &R::Key) -> Result<Option<R>> {
        let key = encode(key);
        let old = self.read(&key)?;
        if old.is_some() {
            self.change(&key, old.as_ref(), None)?;
        }
        Ok(old)
    }

    /// The number of records. It reads one row.
    pub fn count(&self) -> Result<u64> {
        Ok(self.layout.read_header()?.count)
    }

    /// A query for all records, in the order of their primary keys.
    pub fn all(&self) -> Query<'_, R> {
        Query::new(self, None)
    }

    /// A query for all records, in the order of an index and then of their primary keys.
    pub fn by<'a, K: SortKey>(&'a self, index: &'a Index<R, K>) -> Query<'a, R> {
        Query::new(self, Some(index))
    }

    /// The first record that has this value in an index.
    pub fn find<K: SortKey>(&self, index: &Index<R, K>, value: &K) -> Result<Option<R>> {
        self.by(index).equal(value).first()
    }

    /// The number of records that have this value in a [counted](Index::counted) index.
    pub fn count_of<K: SortKey>(&self, index: &Index<R, K>, value: &K) -> Result<u64> {
        let (definition, header) = (index.definition(), self.layout.read_header()?);
        if !definition.is_counted {
            return Err(format!(
                "the index {} of {} is not counted",
                definition.name,
                R::TABLE
            )
            .into());
        }
        match header.complete(&definition) {
            Some(id) => Ok(store::get_int(self.layout.counter(id, &encode(value)))?.unsigned_abs()),
            None => Ok(self.by(index).equal(value).rows()?.len() as u64),
        }
    }

    fn read(&self, key: &[u8]) -> Result<Option<R>> {
        let value = store::get(self.layout.record(key))?;
        value.map(|value| Table::decode(&value)).transpose()
    }

    fn decode(value: &[u8]) -> Result<R> {
        let invalid =
            |why: Error| format!("a record of {} cannot be read: {}", R::TABLE, why.message());
        Ok(json::decode(value).map_err(invalid)?)
    }
}
