//! Sends each command to both servers and compares the replies, ignoring details that Redis leaves
//! unspecified.

use super::generator::{KEYS, RELAY, Words};
use super::wire::Value;

/// The allowed difference between the two servers' expiry times, in seconds.
const CLOCK_TOLERANCE: f64 = 600.0;

/// Runs a command on one server.
pub(super) type Server<'a> = &'a mut dyn FnMut(&[Vec<u8>]) -> Value;

pub(super) struct Pair<'a> {
    pub(super) ours: Server<'a>,
    pub(super) redis: Server<'a>,
    /// The names of the commands in the open transaction.
    pub(super) queued: Vec<String>,
}

impl Pair<'_> {
    /// Runs a command on both servers. The error describes how their replies differ.
    pub(super) fn check(&mut self, words: &[Vec<u8>]) -> Result<(), String> {
        let is_relayed = words.get(1).is_some_and(|script| script == RELAY);
        let name = String::from_utf8_lossy(&words[if is_relayed { 3 } else { 0 }]).into_owned();
        let (ours, redis) = match name.as_str() {
            "SCAN" => (scan(self.ours, words, 1, 1), scan(self.redis, words, 1, 1)),
            "SSCAN" => (scan(self.ours, words, 2, 1), scan(self.redis, words, 2, 1)),
            "HSCAN" | "ZSCAN" => (scan(self.ours, words, 2, 2), scan(self.redis, words, 2, 2)),
            "SPOP" => self.spop(words),
            _ => ((self.ours)(words), (self.redis)(words)),
        };
        let is_same = match (name.as_str(), &ours, &redis) {
            ("EXEC", Value::Aggregate(b'*', ours), Value::Aggregate(b'*', redis)) => {
                let mut replies = self.queued.iter().zip(ours).zip(redis);
                ours.len() == redis.len() && replies.all(|((name, a), b)| agree(name, a, b))
            }
            _ => agree(&name, &ours, &redis),
        };
        if name == "MULTI" {
            self.queued.clear();
        } else if redis == Value::Scalar(b'+', b"QUEUED".to_vec()) {
            self.queued.push(name);
        }
        let shown = |value: &Value| format!("{value:?}");
        is_same.then_some(()).ok_or_else(|| {
            format!(
                "{}\n ours: {:.600}\nRedis: {:.600}",
                show(words),
                shown(&ours),
                shown(&redis)
            )
        })
    }

    /// Compares the whole content of every key on both servers. Each key is read with the read
    /// command of every data type, so most of these commands fail with WRONGTYPE.
    pub(super) fn check_contents(&mut self) -> Result<(), String> {
        let commands = [
            "GET",
            "HGETALL",
            "LRANGE 0 -1",
            "SMEMBERS",
            "ZRANGE 0 -1 WITHSCORES",
            "XRANGE - +",
            "TTL",
        ];
        for key in KEYS.into_iter().chain([&b"lex"[..], b"stream", b"shops"]) {
            for command in commands {
                let mut words: Words = command.split(' ').map(Vec::from).collect();
                words.insert(1, key.to_vec());
                self.check(&words)?;
            }
        }
        Ok(())
    }

    /// Compares `SPOP`, whose result is random. Runs it on the guest, then removes the popped
    /// members from Redis with `SREM`.
    ///
    /// The servers agree if Redis had all those members, and its `SRANDMEMBER` returns the same
    /// number of members. Otherwise the reply of `SREM` is reported as the difference.
    fn spop(&mut self, words: &[Vec<u8>]) -> (Value, Value) {
        let ours = (self.ours)(words);
        let popped: Words = ours
            .items()
            .iter()
            .filter_map(Value::bulk)
            .map(Vec::from)
            .collect();
        if popped.is_empty() {
            return (ours, (self.redis)(words));
        }
        let sample = (self.redis)(&[&[b"SRANDMEMBER".to_vec()], &words[1..]].concat());
        let removed = (self.redis)(&[&[b"SREM".to_vec()], &words[1..2], &popped].concat());
        let expected = Value::Scalar(b':', sample.items().len().to_string().into_bytes());
        let is_valid = removed == expected && popped.len() == sample.items().len();
        (ours.clone(), if is_valid { ours } else { removed })
    }
}

pub(super) fn show(words: &[Vec<u8>]) -> String {
    let words = words
        .iter()
        .take(16)
        .map(|word| format!("\"{:.40}\"", word.escape_ascii().to_string()));
    words.collect::<Vec<_>>().join(" ")
}

/// Repeats a scan command until its cursor is 0. Returns the distinct results, each a group of
/// `width` items, or the error reply.
fn scan(server: Server, words: &[Vec<u8>], cursor_at: usize, width: usize) -> Value {
    let (mut words, mut groups) = (words.to_vec(), std::collections::BTreeSet::new());
    loop {
        let reply = server(&words);
        let [cursor, found] = reply.items() else {
            return reply;
        };
        groups.extend(found.items().chunks(width).map(<[Value]>::to_vec));
        words[cursor_at] = cursor.bulk().unwrap().to_vec();
        if words[cursor_at] == b"0" {
            return Value::Aggregate(b'*', groups.into_iter().flatten().collect());
        }
    }
}

fn agree(name: &str, ours: &Value, redis: &Value) -> bool {
    let (tolerance, has_doubles) = (
        CLOCK_TOLERANCE,
        name.trim_start_matches('B').starts_with('Z'),
    );
    match name {
        "KEYS" | "HKEYS" | "HVALS" | "SMEMBERS" | "SUNION" | "SINTER" | "SDIFF" => {
            sorted(ours, 1) == sorted(redis, 1)
        }
        "LCS" if matches!(ours, Value::Scalar(b'-', error) if error.starts_with(b"TOOBIG")) => true,
        "HGETALL" => sorted(ours, 2) == sorted(redis, 2),
        "RANDOMKEY" | "HRANDFIELD" | "SRANDMEMBER" | "ZRANDMEMBER" => {
            alike(ours, redis, &|kind, _, _| matches!(kind, b'$' | b','))
        }
        "TTL" | "EXPIRETIME" => alike(ours, redis, &|_, a, b| is_near(a, b, tolerance)),
        "PTTL" | "PEXPIRETIME" => alike(ours, redis, &|_, a, b| is_near(a, b, 1000.0 * tolerance)),
        // Redis prints 17 decimals of a coordinate.
        _ if name.starts_with("GEO") => alike(&timeless(ours), &timeless(redis), &|_, a, b| {
            number(a)
                .zip(number(b))
                .is_some_and(|(a, b)| (a - b).abs() < 1e-12)
        }),
        _ if name.starts_with('X') => timeless(ours) == timeless(redis),
        // Compare numerically: Redis prints 17 digits, and the guest the shortest form of the same
        // number.
        _ if has_doubles => alike(ours, redis, &|_, a, b| {
            number(a).is_some() && number(a) == number(b)
        }),
        _ => ours == redis,
    }
}

/// Decides whether a difference between two scalars of the same type is acceptable.
type Excuse<'a> = &'a dyn Fn(u8, &[u8], &[u8]) -> bool;

/// Whether two replies have the same structure, with scalars that are equal or accepted by
/// `excuse`.
fn alike(ours: &Value, redis: &Value, excuse: Excuse) -> bool {
    match (ours, redis) {
        (Value::Scalar(kind, a), Value::Scalar(other, b)) => {
            kind == other && (a == b || excuse(*kind, a, b))
        }
        (Value::Aggregate(kind, a), Value::Aggregate(other, b)) => {
            kind == other && a.len() == b.len() && a.iter().zip(b).all(|(a, b)| alike(a, b, excuse))
        }
        _ => ours == redis,
    }
}

/// A reply without times, the sizes of Redis's own tree, and the type of a nested
/// nil.
fn timeless(reply: &Value) -> Value {
    const IGNORED: [&[u8]; 4] = [
        b"idle",
        b"seen-time",
        b"radix-tree-keys",
        b"radix-tree-nodes",
    ];
    let Value::Aggregate(kind, items) = reply else {
        return reply.clone();
    };
    // A pending entry starts with its ID, and ends with a time and a count.
    let is_pending = matches!(
        &items[..],
        [
            Value::Scalar(b'$', _),
            ..,
            Value::Scalar(b':', _),
            Value::Scalar(b':', _)
        ]
    );
    let items = items.iter().enumerate().map(|(at, item)| {
        let label = at.checked_sub(1).and_then(|before| items[before].bulk());
        match is_pending && at + 2 == items.len()
            || label.is_some_and(|label| IGNORED.contains(&label))
            || matches!(item, Value::Nil(_))
        {
            true => Value::Nil(b'_'),
            false => timeless(item),
        }
    });
    Value::Aggregate(*kind, items.collect())
}

fn sorted(reply: &Value, width: usize) -> Value {
    let Value::Aggregate(kind, items) = reply else {
        return reply.clone();
    };
    let mut groups: Vec<_> = items.chunks(width).collect();
    groups.sort();
    Value::Aggregate(*kind, groups.concat())
}

fn number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn is_near(a: &[u8], b: &[u8], tolerance: f64) -> bool {
    number(a)
        .zip(number(b))
        .is_some_and(|(a, b)| a > 0.0 && b > 0.0 && (a - b).abs() < tolerance)
}
