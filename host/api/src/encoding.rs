//! JSON encodings that serde's derives do not offer.

use serde::{Deserialize, Deserializer};

/// Defines an enum that is serialized as a JSON string. Unknown strings are preserved in an `Other`
/// variant.
///
/// `Name from Type` also converts from an enum whose variants have the same names.
macro_rules! string_enum {
    (
        $(#[doc = $doc:literal])+
        $name:ident from $source:ty { $($(#[$meta:meta])* $variant:ident = $text:literal,)+ }
    ) => {
        string_enum! { $(#[doc = $doc])+ $name { $($(#[$meta])* $variant = $text,)+ } }

        impl From<$source> for $name {
            fn from(value: $source) -> Self {
                match value {
                    $(<$source>::$variant => Self::$variant,)+
                }
            }
        }
    };
    (
        $(#[doc = $doc:literal])+
        $name:ident { $($(#[$meta:meta])* $variant:ident = $text:literal,)+ }
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum $name {
            $(#[doc = concat!("`", $text, "`.")] $(#[$meta])* $variant,)+
            /// A value that this release does not recognize; empty if the field was missing.
            Other(String),
        }

        impl $name {
            /// The value as it appears in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    other => Self::Other(other.to_owned()),
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                text.as_str().into()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                utoipa::openapi::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::Type::String)
                    .description(Some(concat!($($doc),+).trim()))
                    .enum_values(Some([$($text),+]))
                    .into()
            }
        }

        impl utoipa::ToSchema for $name {}
    };
}

pub(crate) use string_enum;

/// Deserializes any field that is present, even as `null`, to `Some`. This distinguishes `null`
/// from a missing field.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// A list of pairs as a JSON object, in the order of the list.
pub(crate) mod ordered_map {
    use serde::de::{DeserializeOwned, Error};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer, T: Serialize>(
        pairs: &[(String, T)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_map(pairs.iter().map(|(key, value)| (key, value)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: DeserializeOwned>(
        deserializer: D,
    ) -> Result<Vec<(String, T)>, D::Error> {
        serde_json::Map::deserialize(deserializer)?
            .into_iter()
            .map(|(key, value)| Ok((key, T::deserialize(value).map_err(D::Error::custom)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::changes::Change;
    use crate::node::{Sample, Verdict};

    fn round_trip<T: serde::Serialize + serde::de::DeserializeOwned>(json: &str) -> T {
        let value = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), json);
        value
    }

    #[test]
    fn unknown_enum_value_survives_a_json_round_trip() {
        assert_eq!(round_trip::<Verdict>(r#""ok""#), Verdict::Ok);
        let unknown = round_trip::<Verdict>(r#""paused""#);
        assert_eq!(unknown, Verdict::Other("paused".into()));
    }

    #[test]
    fn cluster_change_json_distinguishes_a_null_location_from_a_missing_location() {
        let cleared: Change = round_trip(r#"{"action":"location","node":"a","location":null}"#);
        assert_eq!(cleared.location, Some(None));
        let other: Change = round_trip(r#"{"action":"leave","node":"a"}"#);
        assert_eq!(other.location, None);
    }

    #[test]
    fn services_in_a_statistics_sample_keep_their_order_in_json() {
        let idle = r#"{"commands":0,"failed":0,"latency_p50_us":null,"latency_p99_us":null,"latency_counts":[]}"#;
        let json = format!(r#"{{"time":"","clients":1,"services":{{"z":{idle},"a":{idle}}}}}"#);
        assert_eq!(round_trip::<Sample>(&json).services[0].0, "z");
    }
}
