//! Numbered rows under a tag, for tests of range reads and deletes.

use guest_sdk::args::Key;
use guest_sdk::prelude::*;
use guest_sdk::store::{Lifetime, Range};

#[derive(Default)]
pub struct Shelf;

guest_sdk::export!(Shelf);

impl Vnode for Shelf {
    const NAME: &'static str = "shelf";
    const MERGE: Merge = Merge::LastWrite;
    const COMMANDS: &'static [CommandSpec] = Self::SPECS;

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        self.dispatch(command)
    }
}

guest_sdk::commands! {
    impl Shelf {
        /// Store the numbers from `start` up to `end`
        #[write]
        fn fill(
            &mut self,
            shelf: Key,
            start: u32,
            end: u32,
            ttl_ms: Option<u64>,
            command: &Command,
        ) -> Result<u32> {
            let deadline = ttl_ms.map(|ms| command.context().now_ms + ms);
            let lifetime = deadline.map_or(Lifetime::Unlimited, Lifetime::Until);
            for number in start..end {
                store::put_for(row(shelf, number)?, number.to_string(), lifetime)?;
            }
            Ok(end - start)
        }

        /// List numbers, highest first if the limit is negative
        #[read]
        fn list(&mut self, shelf: Key, start: u32, end: u32, limit: i64) -> Result<Reply> {
            values(range(shelf, start, end, limit)?)
        }

        /// Delete the numbers that LIST would return
        #[write]
        fn trim(&mut self, shelf: Key, start: u32, end: u32, limit: i64) -> Result<u32> {
            range(shelf, start, end, limit)?.delete()
        }

        /// Store `start`, delete `start + 1`, and then list the numbers, all in one transaction
        #[write]
        fn edit(&mut self, shelf: Key, start: u32, end: u32, limit: i64) -> Result<Reply> {
            store::put(row(shelf, start)?, start.to_string())?;
            store::delete(row(shelf, start + 1)?)?;
            self.list(shelf, start, end, limit)
        }

        /// List the values under any prefix
        #[read]
        fn prefix(&mut self, _shelf: Key, prefix: &[u8]) -> Result<Reply> {
            values(Range::prefix(prefix))
        }

        /// Apply a store operation to any key
        #[write]
        fn reach(&mut self, _shelf: Key, operation: &str, key: &[u8]) -> Result<Reply> {
            match operation {
                "get" => store::get(key).map(drop),
                "put" => store::put(key, "1"),
                "scan" => {
                    for row in store::scan(None, 100, store::Projection::Keys)?.rows {
                        store::get(&row.key)?;
                    }
                    store::put(key, "1")
                }
                "delete" => store::delete(key).map(drop),
                "list" => Range::prefix(key).rows().map(drop),
                _ => Range::prefix(key).delete().map(drop),
            }?;
            Ok(Reply::ok())
        }

        /// A command with the same name as one of the kv guest's commands
        #[read]
        fn ttl(&mut self, _shelf: Key) -> Result<&'static str> {
            Ok("shelf")
        }
    }
}

fn row(shelf: Key, number: u32) -> Result<Vec<u8>> {
    shelf.row(format!("{number:010}"))
}

fn range(shelf: Key, start: u32, end: u32, limit: i64) -> Result<Range> {
    let range = Range::prefix(shelf.row("")?).at_least(row(shelf, start)?);
    let rows = u32::try_from(limit.unsigned_abs()).unwrap_or(u32::MAX);
    let range = range.below(row(shelf, end)?).limit(rows);
    Ok(if limit < 0 { range.reverse() } else { range })
}

fn values(range: Range) -> Result<Reply> {
    Ok(Reply::array(range.rows()?.into_iter().map(|row| row.value)))
}
