//! Workloads: operations with their command templates, weights and expected replies.

use vnode_protocol::resp::codec::{self, Args, Limits, Progress};

use super::random::SplitMix64;
use super::values::{Values, WriteId};

/// How an operation's reply is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// The reply must be `OK`, which acknowledges the value.
    Put,
    /// The reply must be a value or nil. After an acknowledged put, it must be that put's value or
    /// a newer one.
    Get,
    /// Like `Get`, but reads a key that this worker has written. The worker skips this operation
    /// until one of its puts has been acknowledged.
    GetOwnPut,
    /// The reply must be an integer greater than any that this worker has seen for the key.
    Increment,
    /// The reply must be an integer at least as large as any that this worker has seen for the key.
    Count,
    /// The reply must be a cursor and a list of keys. The next scan continues from that cursor.
    Scan,
    /// Any reply other than an error is correct.
    Any,
}

/// One operation of a workload.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    /// The operation's name in reports and file names.
    pub name: String,
    /// The command template as written.
    pub(super) command: String,
    /// The operation's frequency, relative to the other operations' weights.
    pub(super) weight: u64,
    pub(super) check: Check,
    pub(super) template: Template,
}

/// A weighted set of operations, with an optional preload of their keys.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The workload's name in reports.
    pub(super) name: String,
    pub(super) operations: Vec<Operation>,
    /// The command that preloads all keys, so that every read can be verified.
    pub(super) load: Option<Template>,
}

/// An invalid workload definition.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// No workload has that name.
    #[error(
        "there is no workload {0:?}\n  next: choose one of rkv, read, write, mixed, counter, scan, \
         or write commands with --command"
    )]
    Unknown(String),
    /// A command template cannot be parsed.
    #[error(
        "{template:?} is not a valid command: {why}\n  next: write the command as in redis-cli, \
         with {{key}} and {{value}} as placeholders"
    )]
    Template {
        /// The template as written.
        template: String,
        /// Why the template is invalid.
        why: String,
    },
    /// The value of `--mix` is not a valid list of weights for the workload's operations.
    #[error(
        "{mix:?} is not a valid mix: {why}\n  next: name operations with their weights, such as \
         {example}"
    )]
    Mix {
        /// The operation mix, as the user wrote it.
        mix: String,
        /// Why the mix is invalid.
        why: String,
        /// An example of a valid operation mix for this workload.
        example: String,
    },
}

/// An operation of a built-in workload: name, weight, check and command.
type Row = (&'static str, u64, Check, &'static str);
const RKV: &[Row] = &[
    // The operations and weights match Basho's benchmark driver in the riak_core tutorial, which
    // uses plain numbers as keys.
    ("put", 10, Check::Put, "PUT {key} {value}"),
    ("get-own-puts", 3, Check::GetOwnPut, "GET {key}"),
    ("get", 2, Check::Get, "GET {key}"),
];
const READ: &[Row] = &[("get", 1, Check::Get, "GET key:{key}")];
const WRITE: &[Row] = &[("set", 1, Check::Put, "SET key:{key} {value}")];
const MIXED: &[Row] = &[
    ("get", 1, Check::Get, "GET key:{key}"),
    ("set", 1, Check::Put, "SET key:{key} {value}"),
];
const COUNTER: &[Row] = &[
    ("incr", 1, Check::Increment, "INCR counter:{key}"),
    ("count", 1, Check::Count, "COUNT counter:{key}"),
];
const SCAN: &[Row] = &[("scan", 1, Check::Scan, "SCAN {cursor} COUNT 100")];
/// The command that preloads the keys of read workloads.
const LOAD: &str = "SET key:{key} {value}";

impl Workload {
    /// Returns a built-in workload.
    ///
    /// # Errors
    /// Fails if no workload has that name.
    pub fn named(name: &str) -> Result<Self, WorkloadError> {
        let (rows, load) = match name {
            "rkv" => (RKV, None),
            "read" => (READ, Some(LOAD)),
            "write" => (WRITE, None),
            "mixed" => (MIXED, Some(LOAD)),
            "counter" => (COUNTER, None),
            "scan" => (SCAN, Some(LOAD)),
            _ => return Err(WorkloadError::Unknown(name.into())),
        };
        let operation = |(name, weight, check, command): &Row| {
            Ok(Operation {
                name: (*name).into(),
                command: (*command).into(),
                weight: *weight,
                check: *check,
                template: Template::parse(command)?,
            })
        };
        Ok(Self {
            name: name.into(),
            operations: rows.iter().map(operation).collect::<Result<_, _>>()?,
            load: load.map(Template::parse).transpose()?,
        })
    }

    /// Creates a workload from command templates with equal weights. Any non-error reply counts as
    /// correct.
    ///
    /// # Errors
    /// Fails if a template cannot be parsed.
    pub fn of_commands(commands: &[String]) -> Result<Self, WorkloadError> {
        let mut operations: Vec<Operation> = Vec::new();
        for command in commands {
            let template = Template::parse(command)?;
            let base = template.name();
            let alike = |operation: &&Operation| operation.template.name() == base;
            let name = match operations.iter().filter(alike).count() {
                0 => base,
                before => format!("{base}-{}", before + 1),
            };
            operations.push(Operation {
                name,
                command: command.clone(),
                weight: 1,
                check: Check::Any,
                template,
            });
        }
        Ok(Self {
            name: "commands".into(),
            operations,
            load: None,
        })
    }

    /// Replaces the weights, by name (`put=10,get=2`) or in order (`10:3:2`). Operations without a
    /// weight are removed.
    ///
    /// # Errors
    /// Fails if the mix is malformed, names an unknown operation, or leaves nothing to run.
    pub fn mixed(mut self, mix: &str) -> Result<Self, WorkloadError> {
        let names: Vec<String> = self
            .operations
            .iter()
            .map(|operation| format!("{}=1", operation.name))
            .collect();
        let wrong = |why: String| WorkloadError::Mix {
            mix: mix.into(),
            why,
            example: names.join(","),
        };
        let weight = |text: &str| {
            text.trim()
                .parse::<u32>()
                .map(u64::from)
                .map_err(|_| wrong(format!("{text:?} is not a valid weight")))
        };
        let mut weights = vec![0; self.operations.len()];
        if mix.contains('=') {
            for part in mix.split(',') {
                let (name, number) = part
                    .split_once('=')
                    .ok_or_else(|| wrong(format!("{part:?} has no weight")))?;
                let named = |operation: &Operation| operation.name == name.trim();
                let slot = self
                    .operations
                    .iter()
                    .position(named)
                    .and_then(|at| weights.get_mut(at));
                *slot.ok_or_else(|| wrong(format!("there is no operation {:?}", name.trim())))? =
                    weight(number)?;
            }
        } else {
            let numbers: Vec<&str> = mix.split(':').collect();
            if numbers.len() != weights.len() {
                return Err(wrong(format!(
                    "the operation mix has {} weights, but the workload has {} operations",
                    numbers.len(),
                    weights.len()
                )));
            }
            for (slot, number) in weights.iter_mut().zip(numbers) {
                *slot = weight(number)?;
            }
        }
        for (operation, weight) in self.operations.iter_mut().zip(weights) {
            operation.weight = weight;
        }
        self.operations.retain(|operation| operation.weight > 0);

        if self.operations.is_empty() {
            return Err(wrong(
                "the workload needs at least one operation with a weight above 0".into(),
            ));
        }
        if self.has(Check::GetOwnPut) && !self.has(Check::Put) {
            return Err(wrong(
                "the get-own-puts operation needs puts to read back; add put to the mix with a \
                 weight above 0"
                    .into(),
            ));
        }
        Ok(self)
    }

    /// Whether workers must record their acknowledged writes in order to verify replies.
    pub(super) fn remembers(&self) -> bool {
        let reads = self.has(Check::Get) || self.has(Check::GetOwnPut);
        reads && self.has(Check::Put) || self.has(Check::Increment) || self.has(Check::Count)
    }

    fn has(&self, check: Check) -> bool {
        self.operations.iter().any(|one| one.check == check)
    }

    /// Picks a random operation, with a probability proportional to its weight, and returns its
    /// index.
    pub(super) fn draw(&self, rng: &mut SplitMix64) -> usize {
        if self.operations.len() == 1 {
            return 0;
        }
        let all = self
            .operations
            .iter()
            .map(|operation| operation.weight)
            .sum();
        let mut left = rng.below(all);
        for (number, operation) in self.operations.iter().enumerate() {
            match left.checked_sub(operation.weight) {
                None => return number,
                Some(rest) => left = rest,
            }
        }
        0
    }
}

/// A command with placeholders for the key, value and cursor.
#[derive(Clone, Debug)]
pub(super) struct Template {
    words: Vec<Vec<Part>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    Key,
    Value,
    Cursor,
}

/// The values to substitute for a template's placeholders.
pub(super) struct Substitutions<'a> {
    /// The number that replaces `{key}`.
    pub(super) key: u64,
    /// The write id to embed in the value.
    pub(super) write_id: WriteId,
    pub(super) values: &'a Values,
    /// The cursor from which a scan continues.
    pub(super) cursor: &'a [u8],
}

impl Template {
    /// Splits a template into arguments as redis-cli does, and finds `{key}`, `{value}` and
    /// `{cursor}` in them.
    fn parse(template: &str) -> Result<Self, WorkloadError> {
        let wrong = |why: String| WorkloadError::Template {
            template: template.into(),
            why,
        };
        let line = format!("{}\r\n", template.trim());
        if line.starts_with('*') {
            return Err(wrong("a command template must not begin with '*'".into()));
        }
        let mut args = Args::default();
        let limits = Limits::default();
        let whole = match codec::parse(line.as_bytes(), &limits, &mut args) {
            Ok(Progress::Complete { consumed }) => consumed == line.len(),
            Ok(Progress::Incomplete { .. }) => false,
            Err(error) => return Err(wrong(error.to_string())),
        };
        let words: Vec<Vec<Part>> = args.of(line.as_bytes()).iter().map(parts).collect();
        if !whole || words.is_empty() {
            return Err(wrong(
                "the template must be a single line that contains a command".into(),
            ));
        }
        Ok(Self { words })
    }

    /// The command's name in lower case, safe to use in a file name.
    fn name(&self) -> String {
        let Some(Part::Text(name)) = self.words.first().and_then(|word| word.first()) else {
            return "command".into();
        };
        let tidy = |byte: &u8| match byte {
            byte if byte.is_ascii_alphanumeric() || *byte == b'.' => {
                char::from(byte.to_ascii_lowercase())
            }
            _ => '-',
        };
        name.iter().map(tidy).collect()
    }

    /// Fills in the template's placeholders, and appends the resulting RESP request to `out`.
    pub(super) fn write(&self, substitutions: &Substitutions<'_>, out: &mut Vec<u8>) {
        let mut digits = [0; 20];
        let key = decimal(substitutions.key, &mut digits);
        header(out, b'*', self.words.len());
        for word in &self.words {
            let length = |part: &Part| match part {
                Part::Text(text) => text.len(),
                Part::Key => key.len(),
                Part::Value => substitutions.values.size(),
                Part::Cursor => substitutions.cursor.len(),
            };
            header(out, b'$', word.iter().map(length).sum());
            for part in word {
                match part {
                    Part::Text(text) => out.extend_from_slice(text),
                    Part::Key => out.extend_from_slice(key),
                    Part::Value => {
                        substitutions
                            .values
                            .write(substitutions.key, substitutions.write_id, out)
                    }
                    Part::Cursor => out.extend_from_slice(substitutions.cursor),
                }
            }
            out.extend_from_slice(b"\r\n");
        }
    }
}

fn parts(word: &[u8]) -> Vec<Part> {
    let mut parts = Vec::new();

    let mut rest = word;
    let placeholders: [(&[u8], Part); 3] = [
        (b"{key}", Part::Key),
        (b"{value}", Part::Value),
        (b"{cursor}", Part::Cursor),
    ];
    while let Some(first) = rest.first() {
        let found = placeholders.iter().find(|(name, _)| rest.starts_with(name));
        match (found, parts.last_mut()) {
            (Some((_, part)), _) => parts.push(part.clone()),
            (None, Some(Part::Text(text))) => text.push(*first),
            (None, _) => parts.push(Part::Text(vec![*first])),
        }
        let length = found.map_or(1, |(name, _)| name.len());
        rest = rest.get(length..).unwrap_or_default();
    }
    if parts.is_empty() {
        parts.push(Part::Text(Vec::new()));
    }
    parts
}

fn header(out: &mut Vec<u8>, kind: u8, length: usize) {
    let mut digits = [0; 20];
    out.push(kind);
    out.extend_from_slice(decimal(length as u64, &mut digits));
    out.extend_from_slice(b"\r\n");
}

/// Formats a number without `std::fmt`, which would take as long as building the rest of a short
/// request.
fn decimal(number: u64, digits: &mut [u8; 20]) -> &[u8] {
    let mut left = number;
    let mut used = 0;
    for slot in digits.iter_mut().rev() {
        *slot = b'0' + u8::try_from(left % 10).unwrap_or_default();
        left /= 10;
        used += 1;
        if left == 0 {
            break;
        }
    }
    digits.get(digits.len() - used..).unwrap_or_default()
}

#[cfg(test)]
#[path = "workload_tests.rs"]
mod tests;
