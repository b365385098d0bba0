//! Reads and deletes the rows of one `{tag}` in key order.

use crate::Result;
use crate::bindings::vnode::host::ranges as wit;
use crate::store::{Projection, Row, defer_if_batched, rows};

/// A range of keys with a common prefix. The prefix must contain a whole `{tag}` or start with a
/// [private prefix](crate::store::private_prefix). Keys compare byte by byte, so pad numbers with
/// zeros or store them big-endian.
///
/// Reading costs one seek plus the rows visited, however many rows the tag has.
///
/// ```
/// use guest_sdk::store::{self, Range};
///
/// for n in 1..=5 {
///     store::put(format!("{{lobby}}message:{n:04}"), "hello")?;
/// }
/// let messages = Range::prefix("{lobby}message:");
/// let newest = messages.clone().reverse().limit(2).keys()?;
/// assert_eq!(newest, [b"{lobby}message:0005", b"{lobby}message:0004"]);
/// assert_eq!(messages.below("{lobby}message:0004").delete()?, 3);
/// # Ok::<(), guest_sdk::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a `Range` only describes keys; call a method to read or delete them"]
pub struct Range {
    keys: wit::Range,
    limit: u32,
}

impl Range {
    /// A range of all keys that start with `prefix`, in ascending order.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Range {
        let keys = wit::Range {
            prefix: prefix.as_ref().to_vec(),
            start: None,
            end: None,
            reverse: false,
        };
        let limit = u32::MAX;
        Range { keys, limit }
    }

    /// Restricts the range to `key` and higher keys. Like all bounds, `key` is a whole key that
    /// includes the prefix.
    pub fn at_least(mut self, key: impl AsRef<[u8]>) -> Range {
        self.keys.start = Some(key.as_ref().to_vec());
        self
    }

    /// Restricts the range to keys higher than `key`.
    pub fn above(self, key: impl AsRef<[u8]>) -> Range {
        self.at_least([key.as_ref(), &[0]].concat())
    }

    /// Restricts the range to keys lower than `key`.
    pub fn below(mut self, key: impl AsRef<[u8]>) -> Range {
        self.keys.end = Some(key.as_ref().to_vec());
        self
    }

    /// Restricts the range to `key` and lower keys.
    pub fn at_most(self, key: impl AsRef<[u8]>) -> Range {
        self.below([key.as_ref(), &[0]].concat())
    }

    /// Reverses the order, so that the highest key comes first.
    pub fn reverse(mut self) -> Range {
        self.keys.reverse = true;
        self
    }

    /// Restricts the range to its first `rows` rows. Without a limit, the whole range must fit
    /// within the command's time and memory limits.
    pub fn limit(mut self, rows: u32) -> Range {
        self.limit = rows;
        self
    }

    /// Reads the keys with their values.
    pub fn rows(self) -> Result<Vec<Row>> {
        self.read(Projection::Rows)
    }

    /// Reads only the keys.
    pub fn keys(self) -> Result<Vec<Vec<u8>>> {
        let rows = self.read(Projection::Keys)?;
        Ok(rows.into_iter().map(|row| row.key).collect())
    }

    /// Deletes the rows, and returns how many there were.
    pub fn delete(self) -> Result<u32> {
        self.for_each_page(rows::delete_range)
    }

    fn read(self, projection: Projection) -> Result<Vec<Row>> {
        let mut all = Vec::new();
        self.for_each_page(|keys, limit| {
            let (page, rest) = rows::read_range(keys, limit, projection)?;
            let count = u32::try_from(page.len()).unwrap_or(limit);
            all.extend(page);
            Ok((count, rest))
        })?;
        Ok(all)
    }

    /// Calls `page` repeatedly with the remaining range and limit, until the range is exhausted or
    /// the limit is reached. Returns the total number of rows.
    fn for_each_page(
        self,
        mut page: impl FnMut(&wit::Range, u32) -> Result<(u32, Option<wit::Range>)>,
    ) -> Result<u32> {
        defer_if_batched()?;
        let (mut keys, mut done) = (self.keys, 0);
        loop {
            let (count, rest) = page(&keys, self.limit - done)?;
            done += count;
            match rest {
                Some(rest) if done < self.limit => keys = rest,
                _ => return Ok(done),
            }
        }
    }
}
