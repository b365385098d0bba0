//! A position in a distributed trace, and the W3C `traceparent` header that carries it.

use std::fmt;

/// Identifies a span, under which further work is traced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The id of the trace; never 0.
    pub trace_id: u128,
    /// The id of the span; 0 before the trace has one.
    pub span_id: u64,
    /// Whether the trace is recorded. Otherwise it is only passed on.
    pub is_sampled: bool,
}

/// A [`TraceContext`] between nodes and in the row of a task.
pub type EncodedContext = [u8; 25];

impl TraceContext {
    /// Parses a `traceparent` header. An invalid one is ignored, as the standard requires.
    pub fn parse(header: &[u8]) -> Option<TraceContext> {
        let mut fields = std::str::from_utf8(header).ok()?.split('-');
        let mut hex = |digits: usize| {
            let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields
                .next()
                .filter(|one| one.len() == digits && one.bytes().all(is_digit));
            u128::from_str_radix(field?, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        // A later version may have more fields.
        let is_known = version != 0xff && (version > 0 || fields.next().is_none());
        (is_known && trace_id != 0 && span_id != 0).then_some(TraceContext {
            trace_id,
            span_id: span_id.try_into().ok()?,
            is_sampled: flags & 1 == 1,
        })
    }

    /// Encodes the context.
    pub fn to_bytes(self) -> EncodedContext {
        let mut bytes = [u8::from(self.is_sampled); 25];
        let ids = self
            .trace_id
            .to_be_bytes()
            .into_iter()
            .chain(self.span_id.to_be_bytes());
        bytes
            .iter_mut()
            .zip(ids)
            .for_each(|(byte, of_id)| *byte = of_id);
        bytes
    }

    /// The inverse of [`to_bytes`](Self::to_bytes).
    pub fn from_bytes([ids @ .., flags]: EncodedContext) -> TraceContext {
        TraceContext {
            trace_id: u128::from_be_bytes(ids.first_chunk().copied().unwrap_or_default()),
            span_id: u64::from_be_bytes(ids.last_chunk().copied().unwrap_or_default()),
            is_sampled: flags == 1,
        }
    }
}

/// Formats the `traceparent` header.
impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = u8::from(self.is_sampled);
        write!(
            f,
            "00-{:032x}-{:016x}-{flags:02x}",
            self.trace_id, self.span_id
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-0af7651916cd43dd8448eb211c80319c-00ad6b7169203331-01";

    #[test]
    fn a_valid_header_survives_the_wire_and_an_invalid_one_is_ignored() {
        let parse = |text: &str| TraceContext::parse(text.as_bytes());
        let context = TraceContext::from_bytes(parse(HEADER).unwrap().to_bytes());
        assert_eq!(context.to_string(), HEADER);
        assert_eq!(parse(&format!("07{}-more", &HEADER[2..])), Some(context));
        assert!(!parse(&HEADER.replace("-01", "-02")).unwrap().is_sampled);
        for invalid in [
            format!("{HEADER}-more"),
            format!("ff{}", &HEADER[2..]),
            HEADER.to_uppercase(),
            HEADER.replace("00ad", "+0ad"),
            HEADER.replace("00ad6b7169203331", &"0".repeat(16)),
            HEADER[..52].into(),
        ] {
            assert_eq!(parse(&invalid), None, "{invalid}");
        }
    }
}
