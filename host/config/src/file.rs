//! Parses the TOML settings file: the keys in `SETTINGS`, and a `[service.NAME]` table per service.
//!
//! Unknown keys are rejected with their line number. Values keep their line number for
//! `host config show`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::codec::{Codec, Count, Kind, Replicas, Switch, Time};
use super::settings::{self, Setting};
use super::{ConfigError, Consistency, N_MAX, Origin, Placement, ServiceSettings};

/// The keys allowed in `[service.NAME]`.
const SERVICE_KEYS: [&str; 11] = [
    "n",
    "r",
    "w",
    "pr",
    "pw",
    "dw",
    "node_confirms",
    "request_timeout",
    "last_write_wins",
    "consistency",
    "placement",
];
/// The value of `pr`, `pw`, `dw` or `node_confirms`.
type QuorumRequirement = Count<0, { N_MAX as usize }>;
/// A service's request timeout, from 1 ms to 1 h.
type ServiceTimeout = Time<1, 3_600_000>;

/// A parsed settings file whose keys are all known. `Contents::default()` is used when there is no
/// file.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    path: PathBuf,
    entries: BTreeMap<String, Entry>,
    pub(super) services: BTreeMap<String, ServiceSettings>,
    pub(super) consistency: BTreeMap<String, Consistency>,
    pub(super) placement: BTreeMap<String, Placement>,
}

#[derive(Clone, Debug)]
struct Entry {
    line: usize,
    value: Value,
}

/// A TOML value, reduced to the types that settings use.
#[derive(Clone, Debug)]
enum Value {
    Text(String),
    Number(String),
    Boolean(bool),
    List(Vec<String>),
    Other(&'static str),
}

impl Contents {
    /// Reads and parses a settings file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is not TOML, or has an unknown key.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = crate::text_file::read(path).map_err(|source| ConfigError::Read {
            path: path.into(),
            source,
        })?;
        Self::parse(path, &text)
    }

    /// Parses `text`, which was read from `path`.
    ///
    /// # Errors
    /// Fails if `text` is not TOML, has an unknown key, or has an invalid service setting.
    pub fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let table = DeTable::parse(text).map_err(|error| ConfigError::Syntax {
            path: path.into(),
            line: line_of(text, error.span().map_or(0, |span| span.start)),
            message: error.message().replace('\n', " "),
        })?;
        let mut contents = Self {
            path: path.into(),
            ..Self::default()
        };
        contents.gather("", table.get_ref(), text);
        contents.read_services()?;
        contents.refuse_unknown()?;
        Ok(contents)
    }

    /// Flattens tables into dotted keys.
    fn gather(&mut self, prefix: &str, table: &DeTable<'_>, text: &str) {
        for (key, value) in table {
            let dotted = format!("{prefix}{}", key.get_ref());
            match value.get_ref() {
                // Keep an empty table as an entry, so that its name is still checked against the
                // known keys.
                DeValue::Table(inner) if !inner.is_empty() => {
                    self.gather(&format!("{dotted}."), inner, text);
                }
                other => {
                    let entry = Entry {
                        line: line_of(text, key.span().start),
                        value: Value::of(other),
                    };
                    self.entries.insert(dotted, entry);
                }
            }
        }
    }

    fn read_services(&mut self) -> Result<(), ConfigError> {
        let mut services: BTreeMap<String, ServiceSettings> = BTreeMap::new();
        let (mut consistency, mut placement) = (BTreeMap::new(), BTreeMap::new());
        for (key, entry) in &self.entries {
            let Some((service, name)) = key
                .strip_prefix("service.")
                .and_then(|rest| rest.rsplit_once('.'))
            else {
                continue;
            };
            let settings = services.entry(service.to_owned()).or_default();
            let refuse = |why| ConfigError::Value {
                key: key.clone(),
                why,
                origin: self.at(entry),
            };
            let text = |kind| {
                let texts = entry.value.texts(kind).map_err(refuse)?;
                Ok(texts.into_iter().next().unwrap_or_default())
            };
            let quorum = &mut settings.quorum;
            let slot = match name {
                "n" => &mut quorum.n,
                "r" => &mut quorum.r,
                "w" => &mut quorum.w,
                "last_write_wins" => {
                    let text: String = text(Switch::KIND)?;
                    settings.last_write_wins = Switch::parse(&text).map_err(refuse)?;
                    continue;
                }
                "consistency" => {
                    let text: String = text(Kind::Word)?;
                    let mode = Consistency::parse(&text).map_err(refuse)?;
                    consistency.insert(service.to_owned(), mode);
                    continue;
                }
                // Validating `placement` needs the service's `consistency`. That key has already
                // been read, because keys are processed in alphabetical order.
                "placement" => {
                    let text: String = text(Kind::Word)?;
                    let wanted = Placement::parse(&text, consistency.get(service).copied());
                    placement.insert(service.to_owned(), wanted.map_err(refuse)?);
                    continue;
                }
                "request_timeout" => {
                    let text: String = text(ServiceTimeout::KIND)?;
                    settings.request_timeout = Some(ServiceTimeout::parse(&text).map_err(refuse)?);
                    continue;
                }
                _ => {
                    let mut demands = settings.demands.named().into_iter();
                    if let Some((_, demand)) = demands.find(|(known, _)| *known == name) {
                        let text: String = text(QuorumRequirement::KIND)?;
                        let count = QuorumRequirement::parse(&text).map_err(refuse)?;
                        *demand = u32::try_from(count).unwrap_or(u32::MAX);
                    }
                    continue;
                }
            };
            *slot = Some(Replicas::parse(&text(Replicas::KIND)?).map_err(refuse)?);
        }
        (self.services, self.consistency, self.placement) = (services, consistency, placement);
        Ok(())
    }

    fn refuse_unknown(&self) -> Result<(), ConfigError> {
        for (key, entry) in &self.entries {
            let known = match key
                .strip_prefix("service.")
                .map(|rest| rest.rsplit_once('.'))
            {
                Some(Some((_, name))) => SERVICE_KEYS.contains(&name),
                // An empty `[service.kv]` is allowed; `service = 3` is an error.
                Some(None) => matches!(entry.value, Value::Other(EMPTY_TABLE)),
                None if key == "limits" => matches!(entry.value, Value::Other(EMPTY_TABLE)),
                None => super::setting(key).is_some(),
            };
            if !known {
                return Err(ConfigError::Unknown {
                    key: key.clone(),
                    origin: self.at(entry),
                    near: nearest(key),
                });
            }
        }
        Ok(())
    }

    /// Returns a setting's values and origin, if the file sets it.
    pub(super) fn values(
        &self,
        setting: &Setting,
    ) -> Result<Option<(Vec<String>, Origin)>, ConfigError> {
        let Some(entry) = self.entries.get(setting.key) else {
            return Ok(None);
        };
        let origin = self.at(entry);
        match entry.value.texts(setting.kind) {
            Ok(values) => Ok(Some((values, origin))),
            Err(why) => Err(ConfigError::Value {
                key: setting.key.into(),
                why,
                origin,
            }),
        }
    }

    /// Returns the file and line of `key`, or `Origin::Default` if the file lacks it.
    pub(super) fn origin(&self, key: &str) -> Origin {
        self.entries
            .get(key)
            .map_or(Origin::Default, |entry| self.at(entry))
    }

    fn at(&self, entry: &Entry) -> Origin {
        Origin::File {
            path: self.path.clone(),
            line: entry.line,
        }
    }
}

const EMPTY_TABLE: &str = "a table";

impl Value {
    fn of(value: &DeValue<'_>) -> Self {
        match value {
            DeValue::String(text) => Self::Text(text.to_string()),
            DeValue::Integer(number) if number.radix() == 10 => {
                Self::Number(number.as_str().to_owned())
            }
            // Convert hexadecimal, octal and binary literals to decimal.
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or(Self::Other("a number that is too large"), |n| {
                    Self::Number(n.to_string())
                }),
            DeValue::Float(_) => Self::Other("a number with a fraction"),
            DeValue::Boolean(value) => Self::Boolean(*value),
            DeValue::Datetime(_) => Self::Other("a date"),
            DeValue::Table(_) => Self::Other(EMPTY_TABLE),
            DeValue::Array(items) => {
                let text = |item: &Spanned<DeValue<'_>>| item.get_ref().as_str().map(str::to_owned);
                let texts: Option<Vec<_>> = items.iter().map(text).collect();
                texts.map_or(Self::Other("a list with non-string items"), Self::List)
            }
        }
    }

    /// Converts the value to strings for a codec. Fails if the value's TOML type is not valid for
    /// `kind`.
    fn texts(&self, kind: Kind) -> Result<Vec<String>, String> {
        match (self, kind) {
            (Self::List(texts), Kind::List) => Ok(texts.clone()),
            (Self::Boolean(value), Kind::Switch) => Ok(vec![value.to_string()]),
            (Self::Text(text), kind) if kind != Kind::Number => Ok(vec![text.clone()]),
            (Self::Number(number), Kind::Number | Kind::Size | Kind::Switch) => {
                Ok(vec![number.clone()])
            }
            _ => Err(format!(
                "expected {}, found {}",
                expected(kind),
                self.name()
            )),
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Text(_) => "a string",
            Self::Number(_) => "a number",
            Self::Boolean(_) => "a boolean",
            Self::List(_) => "a list",
            Self::Other(name) => name,
        }
    }
}

fn expected(kind: Kind) -> &'static str {
    match kind {
        Kind::Switch => "true or false",
        Kind::Number => "a whole number without quotes",
        Kind::Size => "a size such as \"64MiB\"",
        Kind::Time => "a time such as \"200ms\"",
        Kind::Address => "a string such as \"127.0.0.1:7379\"",
        Kind::List => "a list of strings",
        Kind::Text | Kind::Word | Kind::Path => "a string",
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().iter().take(offset);
    1 + before.filter(|byte| **byte == b'\n').count()
}

/// Suggests the valid key that is closest to the unknown `key` by edit distance. Only the part
/// after the last dot is compared.
fn nearest(key: &str) -> Option<String> {
    if let Some(rest) = key.strip_prefix("services.") {
        return Some(format!("service.{rest}"));
    }
    let name = key.rsplit('.').next()?;
    settings::nearest(name).map(|setting| setting.key.to_owned())
}
