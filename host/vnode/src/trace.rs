//! Traces which vnodes took part in a command, for `VNODE.TRACE` and for `"trace": true` over HTTP.

use std::sync::Arc;
use std::time::Duration;

use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_protocol::resp::{Protocol, write};
use vnode_ring::{NodeName, Role};

/// The trace entry of one vnode that took part in a command.
#[derive(Clone, Debug)]
pub struct Step {
    /// The node that runs the vnode, as named by the sender of the request.
    pub node: NodeName,
    /// The partition number, for display.
    pub partition: u16,
    /// Whether the vnode served as owner or as fallback.
    pub role: Role,
    /// `ok`, or the error code.
    pub outcome: String,
    /// The time from request to reply.
    pub took: Duration,
    /// The vnode's guest version, if it reported one.
    pub version: Option<Arc<str>>,
    /// For a coverage command: the vnode's part of the reply, as concatenated RESP3 values and
    /// their count.
    pub part: Option<(Vec<u8>, usize)>,
}

impl Step {
    /// Appends this trace step as `[node, partition, kind, outcome, microseconds, version]`. For a
    /// coverage command, the format is `[node, partition, partial reply, version]`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let node = Value::bulk(self.node.as_str());
        let partition = Value::Int(self.partition.into());
        let version = self.version.as_deref().map_or(Value::Nil, Value::bulk);
        if let Some((items, count)) = &self.part {
            write::array(out, 4);
            node.encode(Protocol::Resp3, out);
            partition.encode(Protocol::Resp3, out);
            write::array(out, *count);
            out.extend_from_slice(items);
            version.encode(Protocol::Resp3, out);
            return;
        }
        let took = i64::try_from(self.took.as_micros()).unwrap_or(i64::MAX);
        let kind = Value::simple(self.role.word());
        let outcome = Value::bulk(self.outcome.as_str());
        let took = Value::Int(took);
        Value::Array(vec![node, partition, kind, outcome, took, version])
            .encode(Protocol::Resp3, out);
    }

    fn read(step: &Value) -> Option<Step> {
        let Value::Array(parts) = step else {
            return None;
        };
        let [
            node,
            Value::Int(partition),
            kind,
            outcome,
            Value::Int(took),
            version,
        ] = parts.as_slice()
        else {
            return None;
        };
        Some(Step {
            node: NodeName::new(node.as_str()?).ok()?,
            partition: u16::try_from(*partition).ok()?,
            role: match kind.as_str()? {
                "primary" => Role::Primary,
                _ => Role::Fallback,
            },
            outcome: outcome.as_str()?.to_owned(),
            took: Duration::from_micros(u64::try_from(*took).ok()?),
            version: version.as_str().map(Arc::from),
            part: None,
        })
    }
}

/// The trace of a command in progress.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The steps recorded so far.
    pub steps: Vec<Step>,
    /// The guest version that received the command.
    pub version: Option<Arc<str>>,
}

impl Trace {
    /// Appends a vnode's traced reply to `out`, with its guest version and the trace steps so far.
    pub fn answer(mut self, partition: u16, reply: &[u8], out: &mut Vec<u8>) {
        self.sign(out);
        if self.steps.is_empty() {
            return out.extend_from_slice(reply);
        }
        for own in &mut self.steps {
            if own.partition == partition {
                own.version.clone_from(&self.version);
            }
        }
        out.extend(with_steps(reply, &self.steps));
    }

    /// Appends the version marker that precedes a reply, if the version is known.
    pub fn sign(&self, out: &mut Vec<u8>) {
        if let Some(version) = &self.version {
            sign(version, out);
        }
    }
}

/// A traced reply: `[reply, [[node, partition, kind, outcome, microseconds, version] ...]]`, as
/// RESP3.
pub fn traced(reply: &[u8], steps: &[Step]) -> Vec<u8> {
    let mut out = Vec::new();
    write::array(&mut out, 2);
    out.extend_from_slice(reply);
    write::array(&mut out, steps.len());
    for step in steps {
        step.write(&mut out);
    }
    out
}

/// Marks a reply that carries its own trace steps. No RESP value starts with this byte.
const STEPS: u8 = 1;

/// Wraps a reply with its trace steps, for use inside a node.
pub fn with_steps(reply: &[u8], steps: &[Step]) -> Vec<u8> {
    let mut answer = vec![STEPS];
    answer.extend(traced(reply, steps));
    answer
}

/// Whether a reply, traced or not, is an error. Not valid for an untraced array reply, which could
/// be mistaken for a trace.
pub fn is_error(answer: &[u8]) -> bool {
    let answer = steps_of(answer).unwrap_or(answer);
    answer.starts_with(b"-") || answer.starts_with(b"*2\r\n-")
}

/// Unwraps a result of [`with_steps`] and returns the traced reply. Returns `None` for any other
/// input.
pub fn steps_of(answer: &[u8]) -> Option<&[u8]> {
    answer
        .split_first()
        .filter(|(first, _)| **first == STEPS)
        .map(|(_, rest)| rest)
}

/// Marks a vnode's reply to a traced request. It is followed by the version's length (u32,
/// little-endian), the version and the reply. No other reply starts with this byte.
const VERSION: u8 = 2;

/// Appends the marker that states which guest version produced the following reply.
pub fn sign(version: &str, out: &mut Vec<u8>) {
    out.push(VERSION);
    out.extend(u32::try_from(version.len()).unwrap_or(0).to_le_bytes());
    out.extend_from_slice(version.as_bytes());
}

/// Splits a reply into its version marker, if it has one, and the rest.
pub fn signed(answer: &[u8]) -> (Option<&str>, &[u8]) {
    let split = || {
        let (length, rest) = answer.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (version, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some((std::str::from_utf8(version).ok()?, rest))
    };
    split().map_or((None, answer), |(version, rest)| (Some(version), rest))
}

/// Splits a result of [`traced`] into reply and steps. Any other input is returned without steps.
pub fn untraced(answer: &[u8]) -> (Vec<u8>, Vec<Step>) {
    let parts = match Value::parse(answer, &ReplyLimits::default()) {
        Ok(Value::Array(parts)) => <[Value; 2]>::try_from(parts).ok(),
        _ => None,
    };
    let Some([reply, Value::Array(steps)]) = parts else {
        return (answer.to_vec(), Vec::new());
    };
    let mut bytes = Vec::new();
    reply.encode(Protocol::Resp3, &mut bytes);
    (bytes, steps.iter().filter_map(Step::read).collect())
}

/// The code of a RESP error: its first word, without the leading `-`.
pub fn first_word(error: &[u8]) -> String {
    let text = error.strip_prefix(b"-").unwrap_or(error);
    let word = text.split(|byte| byte.is_ascii_whitespace()).next();
    String::from_utf8_lossy(word.unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn step(partition: u16, version: Option<&str>) -> Step {
        Step {
            node: NodeName::new("a@test").unwrap(),
            partition,
            role: Role::Primary,
            outcome: "ok".into(),
            took: Duration::from_micros(7),
            version: version.map(Arc::from),
            part: None,
        }
    }

    fn versions(steps: &[Step]) -> Vec<Option<&str>> {
        steps.iter().map(|step| step.version.as_deref()).collect()
    }

    #[test]
    fn encoded_trace_steps_round_trip_with_their_guest_versions() {
        let steps = [step(1, Some("1.0.0")), step(2, None)];
        let (reply, read) = untraced(&traced(b"+OK\r\n", &steps));
        assert_eq!(reply, b"+OK\r\n");
        assert_eq!(versions(&read), [Some("1.0.0"), None]);
    }

    #[test]
    fn vnode_records_its_guest_version_in_the_reply_and_in_the_request_trace() {
        let trace = Trace {
            steps: vec![step(1, Some("1.0.0")), step(2, None)],
            version: Some("2.0.0".into()),
        };
        let mut answer = Vec::new();
        trace.clone().answer(2, b":1\r\n", &mut answer);
        let (version, rest) = signed(&answer);
        assert_eq!(version, Some("2.0.0"));
        let (reply, steps) = untraced(steps_of(rest).unwrap());
        assert_eq!(reply, b":1\r\n");
        assert_eq!(versions(&steps), [Some("1.0.0"), Some("2.0.0")]);
        let alone = Trace {
            steps: Vec::new(),
            ..trace
        };
        answer.clear();
        alone.answer(2, b":1\r\n", &mut answer);
        assert_eq!(signed(&answer), (Some("2.0.0"), &b":1\r\n"[..]));
    }

    proptest! {
        /// Adding and then parsing the version prefix returns the original version and reply.
        /// Parsing leaves a reply without the prefix unchanged.
        #[test]
        fn guest_version_prefix_of_a_traced_reply_round_trips(version in ".{0,20}", answer in prop::collection::vec(any::<u8>(), 0..40)) {
            let mut out = Vec::new();
            sign(&version, &mut out);
            out.extend_from_slice(&answer);
            prop_assert_eq!(signed(&out), (Some(version.as_str()), answer.as_slice()));
            if answer.first() != Some(&VERSION) {
                prop_assert_eq!(signed(&answer), (None, answer.as_slice()));
            }
        }

        #[test]
        fn parsing_the_guest_version_prefix_of_arbitrary_bytes_never_panics(rest in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = signed(&[&[VERSION], rest.as_slice()].concat());
        }
    }
}
