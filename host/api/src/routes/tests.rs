//! Generates the dashboard's `types.d.ts` from the OpenAPI document, and checks that it is current.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;

const UPDATE: &str = "UPDATE_DOCS=1 make unit CRATE=api FILTER=dashboard";

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The TypeScript type of a schema. Adds the names that it refers to to `used`.
///
/// An enum becomes `string`, because other releases may send other values.
fn type_of(schema: &Value, used: &mut Vec<String>) -> String {
    if let Some((_, name)) = schema["$ref"]
        .as_str()
        .and_then(|path| path.rsplit_once('/'))
    {
        used.push(name.into());
        return name.into();
    }
    for (keyword, operator) in [("oneOf", " | "), ("allOf", " & ")] {
        if let Some(parts) = schema[keyword].as_array() {
            return Vec::from_iter(parts.iter().map(|part| type_of(part, used))).join(operator);
        }
    }
    let mut of_kind = |kind: &Value| match kind.as_str() {
        None => "unknown".into(),
        Some("integer") => "number".into(),
        Some("array") => format!("Array<{}>", type_of(&schema["items"], used)),
        Some("object") => object(schema, used),
        Some(kind) => kind.into(),
    };
    match &schema["type"] {
        Value::Array(kinds) => Vec::from_iter(kinds.iter().map(of_kind)).join(" | "),
        kind => of_kind(kind),
    }
}

fn object(schema: &Value, used: &mut Vec<String>) -> String {
    let Some(fields) = schema["properties"].as_object() else {
        let value = type_of(&schema["additionalProperties"], used);
        return format!("Record<string, {value}>");
    };
    let fields = fields.iter().map(|(name, field)| {
        let is_required = items(&schema["required"]).any(|one| one == name);
        let mark = if is_required { "" } else { "?" };
        format!("    {name}{mark}: {};\n", type_of(field, used))
    });
    format!("{{\n{}  }}", String::from_iter(fields))
}

/// Each `NAME` that a script in `folder` mentions as `Api.NAME`.
fn names_in_scripts(folder: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for file in fs::read_dir(folder).unwrap().map(|one| one.unwrap().path()) {
        if file.extension().is_some_and(|one| one == "js") {
            let script = fs::read_to_string(file).unwrap();
            let name = |rest: &str| {
                rest.chars()
                    .take_while(char::is_ascii_alphanumeric)
                    .collect()
            };
            names.extend(script.split("Api.").skip(1).map(name));
        }
    }
    names
}

#[test]
fn the_dashboards_types_are_current() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/ui");
    let schemas = &super::document()["components"]["schemas"];
    let (mut used, mut types) = (names_in_scripts(&folder), BTreeMap::new());
    while let Some(name) = used.pop() {
        assert!(schemas[&name].is_object(), "the API has no type {name}");
        types.entry(name).or_insert_with_key(|name| {
            format!("  type {name} = {};\n", type_of(&schemas[name], &mut used))
        });
    }
    let text = format!(
        "// The API's types that the scripts mention. /v1/openapi.json describes the fields.\n\
         // Generated from the code: {UPDATE}\n\n\
         // prettier-ignore\n\
         declare namespace Api {{\n{}}}\n",
        String::from_iter(types.into_values())
    );
    let file = folder.join("types.d.ts");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&file, &text).unwrap();
    }
    assert!(
        fs::read_to_string(file).unwrap() == text,
        "types.d.ts is stale: run `{UPDATE}`"
    );
}
