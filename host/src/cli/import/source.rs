//! Reads keys from the source Redis server of an import. Every command here is read-only.

use std::time::{Duration, SystemTime};

use redis::{Cmd, Connection, ConnectionInfo, ErrorKind, RedisError, Value, cmd};

use super::plan::{Entry, Kind};
use super::rerun::RUN_AGAIN;
use super::summary::{Reason, Skip};
use super::wire::{self, Info};
use crate::cli::args::SourceUrl;
use crate::cli::report::Failure;

const SCAN_COUNT: usize = 500;
const FORM: &str = "write the URL as redis://[USER:PASSWORD@]HOST:PORT[/DB], and percent-encode \
                    / ? # @ and % in the password";

impl SourceUrl {
    /// Returns the path if the text names an existing file rather than a URL.
    pub(super) fn as_file(&self) -> Option<&std::path::Path> {
        Some(std::path::Path::new(&self.0)).filter(|path| path.is_file())
    }

    /// Parses the URL into connection settings. Uses `password` if the URL contains no password.
    pub(super) fn parse(&self, password: Option<String>) -> Result<ConnectionInfo, Failure> {
        let scheme = self.0.split_once("://").map(|(scheme, _)| scheme);
        if scheme.is_none() && !self.0.contains([':', '@']) {
            let failure = Failure::usage(format!("{:?} is not a regular file", self.0));
            return Err(failure.next(
                "specify a redis:// URL or a regular file; the import reads the file \
                              twice, so a pipe does not work",
            ));
        }
        if matches!(scheme, Some("rediss" | "valkeys")) {
            return Err(
                Failure::usage("importing from a Redis server over TLS is not supported").next(
                    "forward a local port to the source server with a TLS proxy such as stunnel, \
                     and import from that port",
                ),
            );
        }
        // Reject a URL with an unescaped `?` or `#`. If the character is in the password, the URL
        // parser would mistake the start of the password for the port.
        let is_plain = matches!(scheme, Some("redis" | "valkey")) && !self.0.contains(['?', '#']);
        let url = self.0.parse::<ConnectionInfo>().ok().filter(|_| is_plain);
        let url = url.ok_or_else(|| {
            Failure::usage("the source is not a Redis URL or an existing file").next(FORM)
        })?;
        let mut settings = url.redis_settings().clone().set_skip_set_lib_name();
        if let Some(password) = password.filter(|password| !password.is_empty())
            && settings.password().is_none()
        {
            settings = settings.set_password(password);
        }
        Ok(url.set_redis_settings(settings))
    }
}

/// The progress of reading one key's value from the source, page by page.
pub(super) struct Reader {
    pub(super) entry: Entry,
    /// Where the next page starts: a scan cursor, or an index for a list.
    position: u64,
    /// The last item that was read from a list.
    last_item: Option<Vec<u8>>,
}

/// One part of a key's value, read from the source in one round trip.
pub(super) struct Page {
    /// The elements, as arguments for the command that writes them.
    pub(super) words: Vec<Vec<u8>>,
    pub(super) is_last: bool,
    /// The key's expiry time, in Unix milliseconds.
    pub(super) expires_at: Option<i64>,
}

impl Reader {
    pub(super) fn new(entry: Entry) -> Self {
        Self {
            entry,
            position: 0,
            last_item: None,
        }
    }

    fn command(&self) -> Cmd {
        let (key, count) = (&self.entry.key, self.entry.page_elements());
        let scan = |name| {
            let mut command = cmd(name);
            command.arg(key).arg(self.position).arg("COUNT").arg(count);
            command
        };
        match self.entry.kind {
            Kind::String => cmd("GET").arg(key).take(),
            Kind::List => {
                let end = self.position + count as u64 - 1;
                cmd("LRANGE").arg(key).arg(self.position).arg(end).take()
            }
            Kind::Hash => scan("HSCAN"),
            Kind::Set => scan("SSCAN"),
            Kind::Zset => scan("ZSCAN"),
        }
    }

    /// Consumes the reply to [`Self::command`]. Returns its elements and whether this is the last
    /// page.
    fn advance(&mut self, reply: Value) -> Result<(Vec<Vec<u8>>, bool), Skip> {
        let malformed =
            || Reason::Refused.because("the source Redis server sent an unexpected reply");
        match (self.entry.kind, reply) {
            (Kind::String, Value::BulkString(value)) => Ok((vec![value], true)),
            (Kind::String, _) => Err(Reason::Vanished.into()),
            (Kind::List, reply) => {
                let mut items = wire::strings(reply).ok_or_else(malformed)?;
                let is_last = items.len() < self.entry.page_elements();
                // Consecutive pages of a list overlap by one item. If that item differs between the
                // pages, the list was modified during the import.
                let overlap = self.last_item.take();
                if overlap.is_some() && items.first() != overlap.as_ref() {
                    return Err(Reason::Changed.because("its items moved"));
                }
                self.position += items.len().saturating_sub(1) as u64;
                self.last_item = items.last().filter(|_| !is_last).cloned();
                items.drain(..usize::from(overlap.is_some()));
                Ok((items, is_last))
            }
            (kind, reply) => {
                let (cursor, mut words) = wire::scan_page(reply).ok_or_else(malformed)?;
                self.position = cursor;
                if kind == Kind::Zset {
                    // Swap each pair, because ZADD takes the score before the member. The score
                    // stays a string, so it is never rounded.
                    words.chunks_mut(2).for_each(<[_]>::reverse);
                }
                Ok((words, cursor == 0))
            }
        }
    }
}

/// The connection to the source.
pub(super) struct Source {
    connection: Connection,
    url: ConnectionInfo,
    timeout: Duration,
    /// The source's URL without user and password.
    pub(super) name: String,
    pub(super) database: i64,
    info: Info,
    /// Whether the source supports PEXPIRETIME, which was added in Redis 7.0.
    has_expire_time: bool,
}

impl Source {
    pub(super) fn open(url: ConnectionInfo, timeout: Duration) -> Result<Self, Failure> {
        let database = url.redis_settings().db();
        let name = format!("redis://{}/{database}", url.addr());
        let connection =
            wire::connect(url.clone(), timeout).map_err(|error| unreachable(&name, &error))?;
        let mut source = Self {
            url,
            timeout,
            connection,
            name,
            database,
            info: Info::default(),
            has_expire_time: false,
        };
        match source.query(&[cmd("INFO")])?.pop().unwrap_or_default() {
            Value::BulkString(text) => source.info = Info::parse(&text),
            other => return Err(source.refusal("INFO", &other)),
        }
        // Reject a Redis Cluster node, because it has only some of the keys. A vnode host with
        // `--hash slots` also reports cluster mode, but it serves all keys and is accepted.
        if source.info.get("cluster_enabled") == Some("1") && source.info.node().is_none() {
            return Err(Failure::refused(
                "the source is a node of a Redis Cluster, and has only some of its keys",
            )
            .place(&source.name)
            .next("copy the cluster's keys into a standalone Redis, and import from there"));
        }
        let probe = source.query(&[cmd("PEXPIRETIME").arg("").take()])?;
        source.has_expire_time = matches!(probe.as_slice(), [Value::Int(_)]);
        Ok(source)
    }

    pub(super) fn info(&self) -> &Info {
        &self.info
    }

    /// Runs one SCAN. Returns the next cursor and the distinct keys, sorted.
    pub(super) fn scan(&mut self, cursor: u64) -> Result<(u64, Vec<Vec<u8>>), Failure> {
        let scan = cmd("SCAN").arg(cursor).arg("COUNT").arg(SCAN_COUNT).take();
        let reply = self.query(&[scan])?.pop().unwrap_or_default();
        let refusal = self.refusal("SCAN", &reply);
        let (cursor, mut keys) = wire::scan_page(reply).ok_or(refusal)?;
        keys.sort_unstable();
        keys.dedup();
        Ok((cursor, keys))
    }

    /// Fetches the type and size of each key. The results are in the order of `keys`.
    pub(super) fn survey(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Result<Entry, Skip>>, Failure> {
        let types: Vec<Cmd> = keys.iter().map(|key| cmd("TYPE").arg(key).take()).collect();
        let (mut kinds, mut sizes) = (Vec::new(), Vec::new());
        for (key, reply) in keys.iter().zip(self.query(&types)?) {
            let kind = self.about_key(reply)?.and_then(kind_of);
            if let Ok(kind) = kind {
                sizes.push(cmd(kind.length_command()).arg(key).take());
                if kind != Kind::String {
                    sizes.push(cmd("MEMORY").arg("USAGE").arg(key).take());
                }
            }
            kinds.push(kind);
        }
        let mut sizes = self.query(&sizes)?.into_iter();
        let number = |reply| match reply {
            Value::Int(number) => usize::try_from(number).ok(),
            _ => None,
        };
        let measure = |(key, kind): (&Vec<u8>, Result<Kind, Skip>)| {
            let kind = match kind {
                Ok(kind) => kind,
                Err(skip) => return Ok(Err(skip)),
            };
            let length = self.about_key(sizes.next().unwrap_or_default())?;
            let memory = (kind != Kind::String).then(|| sizes.next()).flatten();
            Ok(length.map(|length| Entry {
                key: key.clone(),
                kind,
                length: number(length).unwrap_or(0),
                memory: memory.and_then(number),
            }))
        };
        keys.iter().zip(kinds).map(measure).collect()
    }

    /// Reads the next page of each reader's key. The results are in the order of `readers`.
    pub(super) fn read(
        &mut self,
        readers: Vec<&mut Reader>,
    ) -> Result<Vec<Result<Page, Skip>>, Failure> {
        let (expiry, base_ms) = match self.has_expire_time {
            true => ("PEXPIRETIME", 0),
            false => ("PTTL", now_ms()),
        };
        // Read each key's expiry time after reading a page of its value. The expiry reply then also
        // shows whether the key still existed after the page was read.
        let commands = readers.iter().flat_map(|reader| {
            let expiry = cmd(expiry).arg(&reader.entry.key).take();
            [reader.command(), expiry]
        });
        let mut replies = self.query(&commands.collect::<Vec<_>>())?.into_iter();
        let page = |reader: &mut Reader, value: Result<Value, Skip>, expiry| {
            let expires_at = match expiry? {
                Value::Int(-1) => None,
                Value::Int(time @ 0..) => Some(base_ms.saturating_add(time)),
                _ => return Err(Skip::from(Reason::Vanished)),
            };
            let (words, is_last) = reader.advance(value?)?;
            Ok(Page {
                words,
                is_last,
                expires_at,
            })
        };
        let mut next = || self.about_key(replies.next().unwrap_or_default());
        let pages = readers.into_iter();
        pages
            .map(|reader| Ok(page(reader, next()?, next()?)))
            .collect()
    }

    fn query(&mut self, commands: &[Cmd]) -> Result<Vec<Value>, Failure> {
        self.exchange(commands).map_err(|error| {
            let failure = match error.kind() {
                ErrorKind::Parse => Failure::new("the source server's reply is not valid RESP")
                    .next("specify the source's Redis client port; it must not use TLS"),
                _ => Failure::new(format!("the source server does not respond: {error}"))
                    .next(RUN_AGAIN),
            };
            failure.place(&self.name)
        })
    }

    /// Sends commands and returns their replies. The commands are read-only, so it is safe to retry
    /// them on a new connection.
    fn exchange(&mut self, commands: &[Cmd]) -> Result<Vec<Value>, RedisError> {
        loop {
            wire::send(&mut self.connection, commands)?;
            match wire::receive(&mut self.connection, commands.len()) {
                Err(error) if wire::is_interrupted(&error) => {
                    self.connection = wire::connect(self.url.clone(), self.timeout)?;
                }
                replies => return replies,
            }
        }
    }

    /// Classifies a reply. An error that affects only one key becomes `Ok(Err(skip))`; any other
    /// error aborts the import.
    fn about_key(&self, reply: Value) -> Result<Result<Value, Skip>, Failure> {
        Ok(match wire::error_code(&reply) {
            None => Ok(reply),
            Some("WRONGTYPE") => Err(Reason::Changed.because("its type changed")),
            Some("NOPERM") => {
                Err(Reason::Refused.because(format!("source: {}", wire::describe(&reply))))
            }
            Some(_) => return Err(self.refusal("a read", &reply)),
        })
    }

    fn refusal(&self, what: &str, reply: &Value) -> Failure {
        let next = match wire::error_code(reply) {
            Some("NOAUTH") => "give the source's password in the URL or in REDISCLI_AUTH",
            Some("NOPERM") => "use a user with the permissions `~* +@read +info +select`",
            _ => "check that the source is a working Redis or Valkey, and run the import again",
        };
        let what = format!(
            "the source server replied to {what} with {}",
            wire::describe(reply)
        );
        Failure::new(what).place(&self.name).next(next)
    }
}

fn unreachable(name: &str, error: &RedisError) -> Failure {
    let failure = match error.kind() {
        ErrorKind::AuthenticationFailed => {
            Failure::new("the source server rejected the user name or password")
                .next("check the URL and REDISCLI_AUTH; percent-encode / ? # @ and % in a URL")
        }
        _ => Failure::new(format!("cannot connect to the source: {error}"))
            .next("check the source's address and database number with redis-cli"),
    };
    failure.place(name)
}

fn kind_of(reply: Value) -> Result<Kind, Skip> {
    let name = match reply {
        Value::SimpleString(name) => name,
        other => wire::describe(&other),
    };
    match Kind::ALL.into_iter().find(|kind| kind.name() == name) {
        Some(kind) => Ok(kind),
        None if name == "none" => Err(Reason::Vanished.into()),
        None => Err(Reason::UnsupportedType.because(name.replace(char::is_control, " "))),
    }
}

/// Returns the current time on this machine, in Unix milliseconds.
fn now_ms() -> i64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_import_source_url_is_rejected_without_printing_its_password() {
        for text in [
            "localhost:6379",
            "dump.rdb",
            "unix:///secret",
            "rediss://:secret@localhost",
            "redis://ann:1#secret@localhost",
            "redis://ann:1/secret@localhost",
            "redis://:secret@localhost/first",
        ] {
            let url = SourceUrl::from(text.to_owned());
            let shown = format!("{url:?} {}", url.parse(None).unwrap_err());
            assert!(!shown.contains("secret"), "{shown}");
        }
    }

    #[test]
    fn import_detects_that_a_list_changed_between_two_page_reads() {
        let reader = || {
            Reader::new(Entry {
                key: b"list".into(),
                kind: Kind::List,
                length: 3,
                memory: Some(1 << 30),
            })
        };
        let items = |text: &str| text.bytes().map(|byte| vec![byte]).collect::<Vec<_>>();
        let reply = |text| Value::Array(items(text).into_iter().map(Value::BulkString).collect());
        let mut steady = reader();
        assert_eq!(steady.advance(reply("ab")), Ok((items("ab"), false)));
        assert_eq!(steady.advance(reply("bc")), Ok((items("c"), false)));
        assert_eq!(steady.position, 2);
        assert_eq!(steady.advance(reply("c")), Ok((items(""), true)));
        let mut popped = reader();
        popped.advance(reply("ab")).unwrap();
        let skip = popped.advance(reply("c")).unwrap_err();
        assert_eq!(skip.reason, Reason::Changed);
    }
}
