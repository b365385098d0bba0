//! Decodes the fields of a query string or of an HTML form, as browsers send them: a group of
//! checkboxes repeats its name, a ticked box is `on`, and an empty input is blank.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

/// How many blank fields may be left out. Each costs one more attempt.
const BLANKS_MAX: usize = 128;

/// Names and values, in their order.
pub(super) type Fields = Vec<(String, String)>;

/// An optional field that is blank counts as missing, unless its type accepts empty text.
pub(super) fn decode<T: DeserializeOwned>(mut fields: Fields) -> Result<T, Error> {
    for _ in 0..=BLANKS_MAX {
        let blank = Cell::new(None);
        let decoded = T::deserialize(Form {
            fields: &fields,
            blank: &blank,
        });
        match blank.take() {
            Some(blank) if decoded.is_err() => {
                fields.retain(|(name, value)| *name != blank || !value.is_empty())
            }
            _ => return decoded,
        }
    }
    Err(Error::custom("too many fields are blank"))
}

struct Form<'a> {
    fields: &'a Fields,
    /// Receives the name of an optional field whose type has refused empty text. serde does not tell
    /// that type beforehand.
    blank: &'a Cell<Option<String>>,
}

/// The values of one name. Where only one is expected, the last counts.
struct Field<'a> {
    name: &'a str,
    values: Vec<&'a str>,
    blank: &'a Cell<Option<String>>,
}

impl<'a> Form<'a> {
    fn entry(&self, name: &'a str, values: Vec<&'a str>) -> (Field<'a>, Field<'a>) {
        let field = |values| Field {
            name,
            values,
            blank: self.blank,
        };
        (field(vec![name]), field(values))
    }
}

impl<'de> Deserializer<'de> for Form<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut groups = BTreeMap::<&str, Vec<&str>>::new();
        for (name, value) in self.fields {
            groups.entry(name).or_default().push(value);
        }
        let in_order = self
            .fields
            .iter()
            .filter_map(|(name, _)| groups.remove_entry(name.as_str()));
        visitor.visit_map(MapDeserializer::new(
            in_order.map(|(name, values)| self.entry(name, values)),
        ))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let pairs = self
            .fields
            .iter()
            .map(|(name, value)| self.entry(name, vec![value]));
        visitor.visit_seq(MapDeserializer::new(pairs))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.fields.is_empty() {
            true => visitor.visit_unit(),
            false => Err(Error::custom("expected no field")),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit_struct
        newtype_struct tuple tuple_struct map struct enum identifier ignored_any
    }
}

impl<'a> Field<'a> {
    fn text(&self) -> &'a str {
        self.values.last().copied().unwrap_or_default()
    }

    fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(&self) -> Result<T, Error> {
        self.text()
            .parse()
            .map_err(|why| Error::custom(format!("{why} at {}", self.name)))
    }
}

impl IntoDeserializer<'_> for Field<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! numbers {
    ($($deserialize:ident $visit:ident)*) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.parse()?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Field<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.text())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.text() == "on" || self.parse()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (blank, name) = (self.blank, self.text().is_empty().then_some(self.name));
        visitor
            .visit_some(self)
            .inspect_err(|_| blank.set(name.map(str::to_owned)))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Field {
            name,
            values,
            blank,
        } = self;
        let items = values.into_iter().map(|value| Field {
            name,
            values: vec![value],
            blank,
        });
        visitor.visit_seq(SeqDeserializer::new(items))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.text().into_deserializer())
    }

    numbers! {
        deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32
        deserialize_i64 visit_i64 deserialize_u8 visit_u8 deserialize_u16 visit_u16
        deserialize_u32 visit_u32 deserialize_u64 visit_u64 deserialize_f32 visit_f32
        deserialize_f64 visit_f64
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit unit_struct tuple tuple_struct map struct identifier
        ignored_any
    }
}
