//! The settings for exporting traces.

use super::codec::{Codec, Kind};

/// See the help texts in the table of settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Otlp {
    /// The collector's URL, without `/v1/traces`.
    pub endpoint: Option<String>,
    /// How many traces a node starts itself in one second.
    pub traces_per_second: usize,
}

impl Default for Otlp {
    fn default() -> Otlp {
        Otlp {
            endpoint: None,
            traces_per_second: 100,
        }
    }
}

/// The URL of a collector, or nothing.
pub(super) struct Collector;

impl Codec for Collector {
    type Value = Option<String>;
    const KIND: Kind = Kind::Text;

    fn parse(text: &str) -> Result<Self::Value, String> {
        let rest = text
            .strip_prefix("http://")
            .or(text.strip_prefix("https://"));
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"@?#".contains(&byte);
        match rest {
            _ if text.is_empty() => Ok(None),
            Some(rest)
                if !rest.starts_with('/') && !rest.is_empty() && rest.bytes().all(is_plain) =>
            {
                Ok(Some(
                    text.trim_end_matches('/')
                        .trim_end_matches("/v1/traces")
                        .into(),
                ))
            }
            _ => Err(
                "expected a URL like http://127.0.0.1:4318; credentials go in the \
                      environment variable OTEL_EXPORTER_OTLP_HEADERS"
                    .into(),
            ),
        }
    }

    fn show(value: &Self::Value) -> String {
        value.clone().unwrap_or_default()
    }
}
