//! Validates a value against the common keywords of JSON Schema. Any other keyword accepts it.

use std::collections::BTreeMap;

use regex_lite::{Regex, RegexBuilder};
use serde_json::{Map, Value};

use crate::app::schema::resolve;

/// Guests write the schemas, and references can make a small one expand without end. What lies
/// beyond these limits is accepted.
const DEPTH_MAX: usize = 64;
const STEPS_MAX: usize = 100_000;
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// The ranges of the integer formats that come without bounds of their own.
const INTEGER_FORMATS: [(&str, f64, f64); 6] = [
    ("int8", -128.0, 127.0),
    ("int16", -32_768.0, 32_767.0),
    ("int32", -2_147_483_648.0, 2_147_483_647.0),
    ("uint8", 0.0, 255.0),
    ("uint16", 0.0, 65_535.0),
    ("uint32", 0.0, 4_294_967_295.0),
];

/// An error is a suffix to append to the value's name, such as `.lines[2] must be of type integer`.
type Checked = Result<(), String>;

/// The compiled patterns. One with unsupported syntax is `None`.
#[derive(Default)]
pub(super) struct Patterns(BTreeMap<String, Option<Regex>>);

impl Patterns {
    fn check(&mut self, pattern: &str, text: &str) -> Checked {
        if let Some(prefix) = literal_prefix(pattern) {
            return require(text.starts_with(&prefix), || {
                format!("must start with {prefix:.80?}")
            });
        }
        // A JSON Schema does not keep the flags of a JavaScript regular expression, so assume that
        // all were set.
        let regex = self.0.entry(pattern.into()).or_insert_with(|| {
            let mut builder = RegexBuilder::new(pattern);
            builder
                .case_insensitive(true)
                .multi_line(true)
                .dot_matches_new_line(true);
            builder.size_limit(PATTERN_BYTES_MAX).build().ok()
        });
        // Check only ASCII text, because regex dialects treat other characters differently.
        let regex = regex.as_ref().filter(|_| text.is_ascii());
        require(regex.is_none_or(|one| one.is_match(text)), || {
            format!("must match {pattern:.80}")
        })
    }
}

/// The prefix that a pattern such as that of an entity's key asks for.
pub(crate) fn literal_prefix(pattern: &str) -> Option<String> {
    let (mut letters, mut prefix) = (pattern.strip_prefix('^')?.chars(), String::new());
    while let Some(letter) = letters.next() {
        prefix.push(match letter {
            '\\' => letters.next().filter(char::is_ascii_punctuation)?,
            _ if "^$.|?*+()[]{}".contains(letter) => return None,
            _ => letter,
        });
    }
    Some(prefix)
}

/// Validates values against one schema.
pub(super) struct Validator<'a> {
    root: &'a Value,
    definitions: &'a BTreeMap<String, Value>,
    patterns: &'a mut Patterns,
    steps: usize,
}

impl<'a> Validator<'a> {
    pub(super) fn new(
        root: &'a Value,
        definitions: &'a BTreeMap<String, Value>,
        patterns: &'a mut Patterns,
    ) -> Validator<'a> {
        Validator {
            root,
            definitions,
            patterns,
            steps: 0,
        }
    }

    pub(super) fn check(&mut self, value: &Value) -> Checked {
        self.steps = 0;
        self.visit(self.root, value, 0)
    }

    fn visit(&mut self, schema: &Value, value: &Value, depth: usize) -> Checked {
        self.steps += 1;
        if depth > DEPTH_MAX || self.steps > STEPS_MAX {
            return Ok(());
        }
        require(*schema != false, || "is not allowed".into())?;
        let referenced = schema["$ref"].as_str();
        let referenced = referenced.and_then(|name| resolve(name, self.root, self.definitions));
        for part in referenced.into_iter().chain(list(&schema["allOf"])) {
            self.visit(part, value, depth + 1)?;
        }
        // Unknown keywords may be what tells alternatives apart, so `oneOf` counts as `anyOf`.
        for keyword in ["anyOf", "oneOf"] {
            self.any_of(list(&schema[keyword]), value, depth + 1)?;
        }
        check_type(schema, value)?;
        check_choice(schema, value)?;
        match value {
            Value::Number(number) => number
                .as_f64()
                .map_or(Ok(()), |one| check_number(schema, one)),
            Value::String(text) => self.string(schema, text),
            Value::Array(items) => self.array(schema, items, depth + 1),
            Value::Object(fields) => self.object(schema, fields, depth + 1),
            Value::Null | Value::Bool(_) => Ok(()),
        }
    }

    fn any_of(&mut self, alternatives: &[Value], value: &Value, depth: usize) -> Checked {
        let mut first = Ok(());
        for schema in alternatives {
            match self.visit(schema, value, depth) {
                Ok(()) => return Ok(()),
                refusal => first = first.and(refusal),
            }
        }
        first
    }

    fn string(&mut self, schema: &Value, text: &str) -> Checked {
        // JavaScript counts UTF-16 units, and the standard counts characters.
        let counts = (text.encode_utf16().count(), text.chars().count());
        check_size(schema, ["minLength", "maxLength", "characters"], counts)?;
        let pattern = schema["pattern"].as_str();
        pattern.map_or(Ok(()), |pattern| self.patterns.check(pattern, text))
    }

    fn array(&mut self, schema: &Value, items: &[Value], depth: usize) -> Checked {
        check_size(
            schema,
            ["minItems", "maxItems", "items"],
            (items.len(), items.len()),
        )?;
        let schemas = list(&schema["prefixItems"])
            .iter()
            .chain(std::iter::repeat(&schema["items"]));
        for (at, (item, schema)) in items.iter().zip(schemas).enumerate() {
            self.visit(schema, item, depth)
                .map_err(|why| format!("[{at}]{why}"))?;
        }
        Ok(())
    }

    fn object(&mut self, schema: &Value, fields: &Map<String, Value>, depth: usize) -> Checked {
        let (known, others) = (&schema["properties"], &schema["additionalProperties"]);
        for name in list(&schema["required"]).iter().filter_map(Value::as_str) {
            let has_default = known[name].get("default").is_some();
            require(has_default || fields.contains_key(name), || {
                format!("lacks the field {name:.64}")
            })?;
        }
        for (name, field) in fields {
            match known.get(name) {
                Some(schema) => {
                    self.visit(schema, field, depth)
                        .map_err(|why| format!(".{name:.64}{why}"))?;
                }
                None if schema.get("patternProperties").is_some() => {}
                None => {
                    // The field's name comes from the caller's data, so the error does not show it.
                    require(*others != false, || "has an unknown field".into())?;
                    self.visit(others, field, depth)
                        .map_err(|why| format!(".*{why}"))?;
                }
            }
        }
        Ok(())
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn require(holds: bool, why: impl FnOnce() -> String) -> Checked {
    match holds {
        true => Ok(()),
        false => Err(format!(" {}", why())),
    }
}

fn check_type(schema: &Value, value: &Value) -> Checked {
    let names = list(&schema["type"]).iter().chain([&schema["type"]]);
    let names = Vec::from_iter(names.filter_map(Value::as_str));
    let is_of_type = |name: &&str| match *name {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.as_f64().is_some_and(|number| number.fract() == 0.0),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        _ => true,
    };
    require(names.is_empty() || names.iter().any(is_of_type), || {
        format!("must be of type {:.80}", names.join(" or "))
    })
}

fn check_choice(schema: &Value, value: &Value) -> Checked {
    let is_same = |one: &Value| one == value || one.is_number() && one.as_f64() == value.as_f64();
    if let Some(only) = schema.get("const") {
        require(is_same(only), || {
            format!("must be {:.80}", only.to_string())
        })?;
    }
    let Some(choices) = schema["enum"].as_array() else {
        return Ok(());
    };
    require(choices.iter().any(is_same), || {
        format!("must be one of {:.120}", schema["enum"].to_string())
    })
}

fn check_number(schema: &Value, number: f64) -> Checked {
    let check = |keyword: &str, relation: &str, holds: fn(&f64, &f64) -> bool| {
        let bound = &schema[keyword];
        require(
            bound.as_f64().is_none_or(|bound| holds(&number, &bound)),
            || format!("must be {relation} {bound}"),
        )
    };
    check("minimum", "at least", f64::ge)?;
    check("maximum", "at most", f64::le)?;
    check("exclusiveMinimum", "above", f64::gt)?;
    check("exclusiveMaximum", "below", f64::lt)?;
    match INTEGER_FORMATS
        .into_iter()
        .find(|(name, ..)| schema["format"] == *name)
    {
        Some((name, least, most)) => require((least..=most).contains(&number), || {
            format!("does not fit {name}")
        }),
        None => Ok(()),
    }
}

/// Checks the highest and the lowest way to count a value's size against its bounds.
fn check_size(
    schema: &Value,
    [min, max, unit]: [&str; 3],
    (highest, lowest): (usize, usize),
) -> Checked {
    let (least, most) = (
        schema[min].as_u64().unwrap_or(0),
        schema[max].as_u64().unwrap_or(u64::MAX),
    );
    require(highest as u64 >= least, || {
        format!("must have at least {least} {unit}")
    })?;
    require(lowest as u64 <= most, || {
        format!("must have at most {most} {unit}")
    })
}
