//! The summary of an import's copied and skipped keys, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use serde::{Serialize, Serializer};
use vnode_api::text;

use super::plan::Kind;
use super::wire::Info;
use crate::cli::reply::{encode, quoted};

/// Maximum number of key names that the summary lists for each skip reason. Further keys are only
/// counted.
const NAMES_MAX: usize = 1000;
const NAMES_IN_TEXT_MAX: usize = 10;
const NAME_BYTES_IN_TEXT_MAX: usize = 120;

/// Why a key was not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    UnsupportedType,
    TooLarge,
    Exists,
    Vanished,
    Changed,
    Refused,
}

impl Reason {
    pub(super) fn because(self, detail: impl Into<String>) -> Skip {
        Skip {
            reason: self,
            detail: Some(detail.into()),
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::UnsupportedType => "unsupported type",
            Self::TooLarge => "too large",
            Self::Exists => "already in the service (use --replace to overwrite)",
            Self::Vanished => "the source key expired or was deleted during the import",
            Self::Changed => {
                "the source key changed during the import (stop writes to the source \
                              and import again)"
            }
            Self::Refused => "refused",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Skip {
    pub(super) reason: Reason,
    detail: Option<String>,
}

impl From<Reason> for Skip {
    fn from(reason: Reason) -> Self {
        Self {
            reason,
            detail: None,
        }
    }
}

#[derive(Serialize)]
struct Named {
    #[serde(serialize_with = "as_argument")]
    key: Vec<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

fn as_argument<S: Serializer>(key: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    encode(key).serialize(serializer)
}

/// A count of keys, with the names of the first few.
#[derive(Default, Serialize)]
struct Keys {
    count: usize,
    keys: Vec<Named>,
}

impl Keys {
    fn of(keys: &[Vec<u8>]) -> Self {
        let mut all = Self::default();
        keys.iter().for_each(|key| all.add(key, None));
        all
    }

    fn add(&mut self, key: &[u8], detail: Option<String>) {
        self.count += 1;
        if self.keys.len() < NAMES_MAX {
            let key = key.to_owned();
            self.keys.push(Named { key, detail });
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, verb: &str, why: &str) -> fmt::Result {
        if self.count > 0 {
            writeln!(f, "{verb} {}: {why}", text::count(self.count, "key"))?;
        }
        for Named { key, detail } in self.keys.iter().take(NAMES_IN_TEXT_MAX) {
            match key.get(..NAME_BYTES_IN_TEXT_MAX) {
                Some(start) if start.len() < key.len() => write!(f, "  {}…", quoted(start)),
                _ => write!(f, "  {}", quoted(key)),
            }?;
            match detail {
                Some(detail) => writeln!(f, "  {detail}"),
                None => writeln!(f),
            }?;
        }
        match self.count.saturating_sub(NAMES_IN_TEXT_MAX) {
            0 => Ok(()),
            more => writeln!(f, "  and {more} more"),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Summary {
    source: String,
    service: String,
    /// Whether the whole database was scanned.
    finished: bool,
    elapsed_ms: u128,
    /// Number of keys in the source database when the import started.
    source_keys: usize,
    copied: usize,
    copied_by_type: BTreeMap<&'static str, usize>,
    skipped: BTreeMap<Reason, Keys>,
    /// Keys that were only partly copied and could not be removed from the service.
    incomplete: Keys,
    /// Keys that an earlier import left partly copied, and that this import removed.
    leftovers_removed: Keys,
    /// Always empty. The field is kept because scripts written for earlier releases read it from
    /// the JSON output.
    old_values_lost: Keys,
    /// The number of keys in each of the source's other databases.
    other_databases: BTreeMap<i64, usize>,
    hashes_with_field_ttls: usize,
    #[serde(skip)]
    started: Instant,
}

impl Summary {
    pub(super) fn new(source: &str, database: i64, info: &Info, service: &str) -> Self {
        let mut databases = info.per_database("keys");
        // Count the hashes that have field TTLs. Redis and Valkey report that count under different
        // names in INFO.
        let field_ttls = ["subexpiry", "keys_with_volatile_items"].into_iter();
        let field_ttls = field_ttls.filter_map(|name| info.per_database(name).remove(&database));
        Self {
            source: source.to_owned(),
            service: service.to_owned(),
            finished: false,
            elapsed_ms: 0,
            source_keys: databases.remove(&database).unwrap_or(0),
            copied: 0,
            copied_by_type: Kind::ALL.map(|kind| (kind.name(), 0)).into(),
            skipped: BTreeMap::new(),
            incomplete: Keys::default(),
            leftovers_removed: Keys::default(),
            old_values_lost: Keys::default(),
            other_databases: databases,
            hashes_with_field_ttls: field_ttls.sum(),
            started: Instant::now(),
        }
    }

    pub(super) fn copied(&mut self, kind: Kind) {
        self.copied += 1;
        *self.copied_by_type.entry(kind.name()).or_default() += 1;
    }

    pub(super) fn skip(&mut self, key: &[u8], skip: Skip) {
        let keys = self.skipped.entry(skip.reason).or_default();
        keys.add(key, skip.detail);
    }

    pub(super) fn set_incomplete(&mut self, keys: &[Vec<u8>]) {
        self.incomplete = Keys::of(keys);
    }

    pub(super) fn set_leftovers_removed(&mut self, keys: &[Vec<u8>]) {
        self.leftovers_removed = Keys::of(keys);
    }

    pub(super) fn finish(&mut self, finished: bool) {
        self.finished = finished;
        self.elapsed_ms = self.started.elapsed().as_millis();
    }

    /// Returns the number of keys processed and the expected total.
    pub(super) fn progress(&self) -> (usize, usize) {
        let done = self.copied + self.skipped.values().map(|keys| keys.count).sum::<usize>();
        (done, self.source_keys.max(done))
    }

    /// Whether any key was skipped because it changed during the import, or because it was rejected
    /// ([`Reason::Refused`]).
    pub(super) fn has_failures(&self) -> bool {
        let failures = [Reason::Changed, Reason::Refused];
        failures.iter().any(|why| self.skipped.contains_key(why))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (source, service) = (&self.source, &self.service);
        let (seconds, tenths) = (self.elapsed_ms / 1000, self.elapsed_ms / 100 % 10);
        let copied = text::count(self.copied, "key");
        writeln!(
            f,
            "copied {copied} from {source} to {service} in {seconds}.{tenths}s"
        )?;
        let types = self.copied_by_type.iter().filter(|(_, count)| **count > 0);
        let types: Vec<String> = types
            .map(|(name, count)| format!("{name} {count}"))
            .collect();
        if !types.is_empty() {
            writeln!(f, "  {}", types.join(", "))?;
        }
        let why = "an earlier import left these keys partly copied; they are copied again if they still \
             exist in the source";
        self.leftovers_removed.write(f, "removed", why)?;
        for (reason, keys) in &self.skipped {
            keys.write(f, "skipped", reason.text())?;
        }
        for (database, count) in &self.other_databases {
            let why = format!(
                "stored in database {database}, which was not selected (append /{database} to the \
                 URL and pass --into-db {database} to import it)"
            );
            writeln!(f, "skipped {}: {why}", text::count(*count, "key"))?;
        }
        if self.hashes_with_field_ttls > 0 {
            let hashes = text::count(self.hashes_with_field_ttls, "key");
            writeln!(
                f,
                "skipped the TTLs of hash fields in {hashes}: the imported fields will never \
                 expire"
            )?;
        }
        let why = "do not use these keys; the next import deletes them and copies them again";
        self.incomplete.write(f, "half-copied", why)
    }
}
