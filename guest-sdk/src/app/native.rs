//! Bytes and times as typed values. Every SDK and client writes them as base64 and RFC 3339.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::Bytes;
use crate::table::SortKey;

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(self))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        let invalid = |_| de::Error::custom("expected bytes in base64");
        bytes.map(Bytes::from).map_err(invalid)
    }
}

impl JsonSchema for Bytes {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "byte"})
    }
}

impl SortKey for Bytes {
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }
}

/// A moment, which clients get as a `Date` or a `datetime`. A key keeps its microseconds.
#[cfg(feature = "time")]
pub type Time = chrono::DateTime<chrono::Utc>;

/// The time of the running command or procedure.
#[cfg(feature = "time")]
pub fn now() -> Time {
    Time::UNIX_EPOCH + std::time::Duration::from_millis(crate::context::now_ms())
}

#[cfg(feature = "time")]
impl SortKey for Time {
    fn encode(&self, out: &mut Vec<u8>) {
        self.timestamp_micros().encode(out);
    }
}
