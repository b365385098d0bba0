//! Keeps the stored bytes below `maxmemory` by deleting keys.
//!
//! Like Redis, it approximates each policy by sampling. Reads store nothing, so the times and
//! counts of accesses are a cache in the instance's memory, and start empty after a restart.

mod in_use;
mod usage;

use std::cell::RefCell;

use guest_sdk::prelude::*;
use guest_sdk::server::{self, Event};

use self::in_use::InUse;
use self::usage::Usage;
pub(crate) use self::usage::Use;
use crate::notify::{self, Class};
use crate::storage;
use crate::{DATABASES, nested, settings, table};

/// The commands that Redis refuses when it is out of memory.
#[rustfmt::skip]
const GROWING: &[&str] = &[
    "SET", "SETNX", "SETEX", "PSETEX", "GETSET", "MSET", "MSETNX", "APPEND", "SETRANGE", "INCR",
    "DECR", "INCRBY", "DECRBY", "INCRBYFLOAT", "COPY", "SORT", "RESTORE", "HSET", "HMSET", "HSETNX",
    "HSETEX", "HINCRBY", "HINCRBYFLOAT", "LPUSH", "RPUSH", "LPUSHX", "RPUSHX", "LMOVE", "RPOPLPUSH",
    "BLMOVE", "BRPOPLPUSH", "LSET", "LINSERT", "SADD", "SUNIONSTORE", "SINTERSTORE", "SDIFFSTORE",
    "ZADD", "ZINCRBY", "ZRANGESTORE", "ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE", "XADD", "XSETID",
    "SETBIT", "BITFIELD", "BITOP", "PFADD", "PFMERGE", "GEOADD", "GEORADIUS", "GEORADIUSBYMEMBER",
    "GEOSEARCHSTORE",
];
/// The commands that look at a key without counting as a use of it.
const OBSERVING: &[&str] = &[
    "OBJECT", "MEMORY", "TYPE", "TTL", "PTTL", "EXISTS", "PURGE", "RECLAIM", "EVICT",
];

/// One command evicts at most this many keys, and leaves the rest to a timer.
const VICTIMS_MAX: usize = 500;
/// Of every so many sampled keys, one is evicted.
const SAMPLES_PER_VICTIM: usize = 10;
const SAMPLES: usize = 40;
const ROWS_PER_PAGE: u32 = 64;
/// A search for samples gives up after this many pages of one database.
const PAGES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Lru,
    Lfu,
    Random,
    Ttl,
}

#[derive(Clone, Copy)]
pub(crate) struct Policy {
    /// `None` for `noeviction`.
    pub(crate) order: Option<Order>,
    /// Whether only keys with a deadline are evicted.
    is_volatile: bool,
}

impl Policy {
    pub(crate) const NONE: Self = Self {
        order: None,
        is_volatile: false,
    };

    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let (is_volatile, order) = match text.to_ascii_lowercase().as_str() {
            "noeviction" => return Ok(Self::NONE),
            "allkeys-lru" => (false, Order::Lru),
            "allkeys-lfu" => (false, Order::Lfu),
            "allkeys-random" => (false, Order::Random),
            "volatile-lru" => (true, Order::Lru),
            "volatile-lfu" => (true, Order::Lfu),
            "volatile-random" => (true, Order::Random),
            "volatile-ttl" => (true, Order::Ttl),
            _ => {
                return Err(
                    "must be noeviction, volatile-ttl, or allkeys- or volatile- with lru, \
                     lfu or random",
                );
            }
        };
        Ok(Self {
            order: Some(order),
            is_volatile,
        })
    }
}

struct Candidate {
    /// The key with the lowest worth is evicted first.
    worth: u64,
    database: u8,
    key: Vec<u8>,
}

#[derive(Default)]
struct Evictor {
    usage: Usage,
    in_use: InUse,
    /// Whether the last sampling has passed over a key because it is in use.
    has_spared: bool,
    /// Where the sampling of each database continues.
    cursors: [Option<Vec<u8>>; DATABASES as usize],
    /// The next victims, the first one last.
    pool: Vec<Candidate>,
    /// The stored bytes when keys were last evicted, and the size of those keys. Commands that
    /// share a commit all see the same stored bytes, and must not each evict the whole excess.
    credit: (u64, u64),
    /// The number and size of the keys that the running command has evicted.
    uncommitted: (usize, u64),
    /// The stored bytes and the time at which the rest was left to the timer. The later commands
    /// of that transaction are admitted like the first.
    postponed_at: Option<(u64, u64)>,
}

thread_local! {
    static EVICTOR: RefCell<Evictor> = RefCell::default();
}

/// Drops the cache.
pub(crate) fn forget() {
    EVICTOR.take();
}

/// Whether Redis refuses the command when it is out of memory.
pub(crate) fn grows(command: &Command) -> bool {
    match command.name() {
        "FUNCTION" => command.is(1, "LOAD") || command.is(1, "RESTORE"),
        "XGROUP" => command.is(1, "CREATE") || command.is(1, "CREATECONSUMER"),
        name => GROWING.contains(&name),
    }
}

pub(crate) fn out_of_memory() -> Error {
    Error::new("OOM", "command not allowed when used memory > 'maxmemory'.")
}

/// Makes room for a command of the host, and runs it.
#[inline]
pub(crate) fn around(command: &Command, run: impl FnOnce() -> Result<Reply>) -> Result<Reply> {
    if settings::current().maxmemory == 0 {
        record_use(command)?;
        return run();
    }
    let has_room = if grows(command) {
        make_room(command)
    } else {
        Ok(true)
    };
    let result = has_room.and_then(|has_room| match has_room {
        true => record_use(command).and_then(|()| run()),
        false => Err(out_of_memory()),
    });
    EVICTOR.with_borrow_mut(|evictor| evictor.settle(result.is_ok()))?;
    result
}

/// Records that a command uses its keys.
#[inline]
pub(crate) fn record_use(command: &Command) -> Result<()> {
    let settings = settings::current();
    if settings.maxmemory > 0 && settings.policy.order.is_some() {
        EVICTOR.with_borrow_mut(|evictor| {
            table::keys(command).for_each(|key| evictor.in_use.add(key, command.context().now_ms));
        });
    }
    if matches!(settings.policy.order, Some(Order::Lru | Order::Lfu))
        && !OBSERVING.contains(&command.name())
    {
        let (database, now_ms) = (server::database()?, command.context().now_ms);
        let mut keys = table::keys(command);
        EVICTOR.with_borrow_mut(|evictor| {
            keys.try_for_each(|key| evictor.usage.record((database, key), now_ms))
        })?;
    }
    Ok(())
}

/// What is known of the use of a key in the current database.
pub(crate) fn use_of(command: &Command, key: &[u8]) -> Result<Use> {
    let database = server::database()?;
    Ok(EVICTOR.with_borrow(|evictor| evictor.usage.of((database, key), command.context().now_ms)))
}

/// `EVICT`. It runs between the transactions of clients, so no key is in use.
pub(crate) fn catch_up(command: &Command) -> Result<bool> {
    EVICTOR.with_borrow_mut(|evictor| (evictor.in_use, evictor.postponed_at) = Default::default());
    make_room(command)
}

/// Evicts keys while the range is over its limit. Returns false if none can be evicted.
pub(crate) fn make_room(command: &Command) -> Result<bool> {
    let settings = settings::current();
    if settings.maxmemory == 0 {
        return Ok(true);
    }
    let stored = server::stored_bytes()?;
    let limit = settings.maxmemory
        / if server::is_single()? {
            1
        } else {
            settings.ranges.into()
        };
    if stored <= limit {
        return Ok(true);
    }
    let Some(order) = settings.policy.order else {
        return Ok(false);
    };
    let database = server::database()?;
    let has_room =
        EVICTOR.with_borrow_mut(|evictor| evictor.evict(command, order, (stored, limit)));
    server::select(database)?;
    has_room
}

impl Evictor {
    fn evict(
        &mut self,
        command: &Command,
        order: Order,
        (stored, limit): (u64, u64),
    ) -> Result<bool> {
        let now_ms = command.context().now_ms;
        if self.postponed_at == Some((stored, now_ms)) {
            return Ok(true);
        }
        if self.credit.0 != stored {
            self.credit = (stored, 0);
        }
        for evicted in 0..VICTIMS_MAX {
            if stored.saturating_sub(self.credit.1) <= limit {
                return Ok(true);
            }
            let Some(victim) = self.next_victim(command, order)? else {
                if evicted == 0 && !self.has_spared {
                    return Ok(false);
                }
                // An error would undo the evictions, so only the commands after the timer get it.
                break;
            };
            let bytes = storage::erase(command, &victim)?;
            self.credit.1 += bytes;
            self.uncommitted = (evicted + 1, self.uncommitted.1 + bytes);
            notify::event(Class::Evicted, "evicted", &victim)?;
        }
        effects::set_timer("evict", now_ms, nested::timer_call(command, "EVICT"))?;
        self.postponed_at = Some((stored, now_ms));
        Ok(true)
    }

    /// Counts the evictions of a command that has succeeded. A failure has undone them.
    fn settle(&mut self, has_succeeded: bool) -> Result<()> {
        let (keys, bytes) = std::mem::take(&mut self.uncommitted);
        if has_succeeded {
            return (0..keys).try_for_each(|_| server::count(Event::Evicted));
        }
        self.credit.1 = self.credit.1.saturating_sub(bytes);
        self.postponed_at = None;
        Ok(())
    }

    /// Chooses a key, and selects its database.
    fn next_victim(&mut self, command: &Command, order: Order) -> Result<Option<Vec<u8>>> {
        loop {
            if self.pool.is_empty() {
                self.sample(command, order)?;
            }
            let Some(Candidate {
                worth,
                database,
                key,
            }) = self.pool.pop()
            else {
                return Ok(None);
            };
            server::select(database)?;
            // The key may have been used or deleted since it was sampled.
            if self.worth(command, order, (database, &key))?.is_some_and(|now| now <= worth)
                && !self.in_use.has(&key, command.context().now_ms)
                && store::get(&key)?.is_some()
            {
                return Ok(Some(key));
            }
        }
    }

    /// Fills the pool from the next keys of each database.
    fn sample(&mut self, command: &Command, order: Order) -> Result<()> {
        self.has_spared = false;
        for (database, slot) in (0..DATABASES).zip(0..) {
            server::select(database)?;
            if store::count()? == 0 {
                continue;
            }
            let mut cursor = self.cursors.get_mut(slot).and_then(Option::take);
            let (enough, mut may_wrap) = (self.pool.len() + SAMPLES, cursor.is_some());
            for _ in 0..PAGES_MAX {
                let page = store::scan(cursor.as_deref(), ROWS_PER_PAGE, Projection::Keys)?;
                for row in page.rows {
                    let worth = self.worth(command, order, (database, &row.key))?;
                    if self.in_use.has(&row.key, command.context().now_ms) {
                        self.has_spared |= worth.is_some();
                    } else if let Some(worth) = worth {
                        self.pool.push(Candidate {
                            worth,
                            database,
                            key: row.key,
                        });
                    }
                }
                cursor = page.next;
                if self.pool.len() >= enough || cursor.is_none() && !std::mem::take(&mut may_wrap) {
                    break;
                }
            }
            self.cursors.get_mut(slot).into_iter().for_each(|saved| *saved = cursor.take());
        }
        self.pool.sort_by_key(|candidate| candidate.worth);
        self.pool.truncate(self.pool.len().div_ceil(SAMPLES_PER_VICTIM));
        self.pool.reverse();
        Ok(())
    }

    /// How much a key of the current database deserves to stay; `None` if it may not be evicted.
    fn worth(
        &self,
        command: &Command,
        order: Order,
        (database, key): (u8, &[u8]),
    ) -> Result<Option<u64>> {
        let deadline = match settings::current().policy.is_volatile {
            true => store::deadline(key)?,
            false => Some(0),
        };
        let now_ms = command.context().now_ms;
        let used = self.usage.of((database, key), now_ms);
        Ok(deadline.map(|deadline| match order {
            Order::Lru => used.idle_ms.map_or(0, |idle_ms| now_ms.saturating_sub(idle_ms)),
            Order::Lfu => used.count.into(),
            Order::Random => 0,
            Order::Ttl => deadline,
        }))
    }
}
