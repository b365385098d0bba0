//! Writes a Python client.

use std::collections::BTreeMap;

use serde_json::Value;

use super::api::{Api, Call, Case, Field, Names, Type, one_line, quoted};
use super::native::members;

const KEYWORDS: &str = "and as assert async await break class continue def del elif else except \
    False finally for from global if import in is lambda None nonlocal not or pass raise return \
    True try while with yield";
/// What the generated code uses, and so a parameter or a method must not hide.
const USED: &str = "bool close dict float int json list rest self set_token str tuple typing";

/// The name and the text of each file.
pub(super) fn files(api: &Api) -> Vec<(&'static str, String)> {
    vec![
        ("__init__.py", package(api)),
        (
            "_connection.py",
            include_str!("../../../clients/python/_connection.py").into(),
        ),
        (
            "_values.py",
            include_str!("../../../clients/python/_values.py").into(),
        ),
    ]
}

struct Writer<'a> {
    api: &'a Api,
    names: Names,
    /// The identifier of each named type.
    types: BTreeMap<&'a str, String>,
    /// The classes and aliases so far.
    definitions: String,
}

fn package(api: &Api) -> String {
    let mut names = Names::without(&format!("{KEYWORDS} CallError Client Query"));
    let types = api
        .types
        .keys()
        .map(|name| (&**name, names.claim(name, Case::Pascal)));
    let types: BTreeMap<_, _> = types.collect();
    let mut writer = Writer {
        api,
        names,
        types: types.clone(),
        definitions: String::new(),
    };
    for (definition, name) in api.types.values().zip(types.values()) {
        match &definition.shape {
            Type::Object(fields) => writer.define(name, &definition.about, fields),
            other => {
                let shape = quoted(&writer.shape(other, name));
                writer.definitions += &format!("\n\n{name}: typing.TypeAlias = {shape}\n");
            }
        }
    }
    let mut methods = Names::without(&format!("{KEYWORDS} {USED}"));
    let mut methods: String = api
        .calls
        .iter()
        .map(|call| writer.methods(call, &mut methods))
        .collect();
    if methods.contains("_shapes.") {
        methods += &format!(
            "\n\n_shapes = _values.Shapes({})\n",
            api.named_shapes("    ")
        );
    }
    let import = |used: &str, line: &'static str| {
        let is_used = methods.contains(used) || writer.definitions.contains(used);
        if is_used { line } else { "" }
    };
    let json = import("json.dumps(", "import json\n");
    let values = import("_values.", ", _values");
    format!(
        "from __future__ import annotations\n\n{json}import typing\n\nfrom . import _connection{values}\n\
         from ._connection import CallError as CallError\nfrom ._connection import Query as Query\n\
         {}\n\nclass Client(_connection.Client):\n    _service = {}\n{methods}",
        writer.definitions,
        quoted(&api.service)
    )
}

const OMITTED: &str = "_connection.Omitted.ARGUMENT";

impl Writer<'_> {
    fn methods(&mut self, call: &Call, methods: &mut Names) -> String {
        let (mut names, lower) = (
            Names::without(&format!("{KEYWORDS} {USED}")),
            call.name.to_ascii_lowercase(),
        );
        let (mut parameters, mut args) = (vec!["self".to_owned()], Vec::new());
        for (name, shape) in &call.parameters {
            let name = names.claim(name, Case::Snake);
            let hint = self.shape(shape, &format!("{lower} {name}"));
            let encoded = match self.api.encoder(shape) {
                Some(encode) => format!("_values.{encode}({name})"),
                None if self.api.is_text(shape) => name.clone(),
                None => format!("json.dumps({name})"),
            };
            if args.len() < call.required {
                parameters.push(format!("{name}: {hint}"));
                args.push(encoded);
            } else {
                parameters.push(format!("{name}: {hint} | _connection.Omitted = {OMITTED}"));
                args.push(format!("None if {name} is {OMITTED} else {encoded}"));
            }
        }
        if call.is_variadic {
            parameters.push("*rest: str".into());
            args.push("*rest".into());
        }
        let (parameters, reply) = (
            parameters.join(", "),
            self.shape(&call.reply, &format!("{lower} reply")),
        );
        let (about, name) = (
            docstring("        ", &call.summary),
            methods.claim(&lower, Case::Snake),
        );
        let target = format!(
            "{}, {}",
            quoted(&call.name),
            call.argument_list(&args, "_connection.given")
        );
        let decode = self.api.decoder_argument(&call.reply);
        let called = format!("await self._call({target}, retry={})", quoted(&call.retry));
        let called = match self.api.decoder(&call.reply) {
            Some(decode) => format!("{decode}({called})"),
            None => called,
        };
        let body = match call.reply {
            Type::Null => called,
            _ => format!("return typing.cast({}, {called})", quoted(&reply)),
        };
        let mut text =
            format!("\n    async def {name}({parameters}) -> {reply}:\n{about}        {body}\n");
        if call.is_live {
            let name = methods.claim(&format!("watch {lower}"), Case::Snake);
            text += &format!(
                "\n    def {name}({parameters}) -> Query[{reply}]:\n{about}        return self._query({target}{decode})\n"
            );
        }
        if let Some(member) = self.api.member_of(call) {
            let decode = self.api.decoder_argument(&members(member));
            let name = methods.claim(&format!("{lower} channel"), Case::Snake);
            let member = self.shape(member, &format!("{lower} member"));
            text += &format!(
                "\n    def {name}({parameters}) -> _connection.Channel[{member}]:\n\
                 {about}        return self._channel({target}{decode})\n"
            );
        }
        text
    }

    /// The annotation of a type. An object without a name is defined under one made from `hint`.
    fn shape(&mut self, shape: &Type, hint: &str) -> String {
        let mut list = |all: &[Type], between| {
            Vec::from_iter(all.iter().map(|one| self.shape(one, hint))).join(between)
        };
        match shape {
            Type::Any => "typing.Any".into(),
            Type::Null => "None".into(),
            Type::Boolean => "bool".into(),
            Type::Integer | Type::BigInt => "int".into(),
            Type::Bytes => "_values.Bytes".into(),
            Type::Time => "_values.Time".into(),
            Type::Number => "float".into(),
            Type::Text(_) => "str".into(),
            Type::Literal(Value::Bool(true)) => "typing.Literal[True]".into(),
            Type::Literal(Value::Bool(false)) => "typing.Literal[False]".into(),
            Type::Literal(value) => format!("typing.Literal[{value}]"),
            // JSON has no tuples, so a reply has a list in their place.
            Type::Tuple(parts) => format!("typing.Sequence[{}]", list(parts, " | ")),
            Type::Union(all) => list(all, " | "),
            Type::Array(item) => format!("list[{}]", self.shape(item, hint)),
            Type::Map(values) => format!("dict[str, {}]", self.shape(values, hint)),
            Type::Object(fields) => {
                let first = fields.first().map_or("", |field| &field.name);
                let name = self.names.claim(&format!("{hint} {first}"), Case::Pascal);
                self.define(&name, "", fields);
                name
            }
            Type::Named(name) => self
                .types
                .get(&**name)
                .map_or("typing.Any", String::as_str)
                .into(),
        }
    }

    fn define(&mut self, name: &str, about: &str, fields: &[Field]) {
        let annotate = |field: &Field| match (self.shape(&field.shape, name), field.is_required) {
            (shape, true) => shape,
            (shape, false) => format!("typing.NotRequired[{shape}]"),
        };
        let shapes = Vec::from_iter(fields.iter().map(annotate));
        let fields = fields.iter().map(|field| &*field.name).zip(shapes);
        let is_plain = |name: &str| {
            Names::without(&format!("{KEYWORDS} {USED}")).claim(name, Case::Snake) == name
        };
        self.definitions += &if fields.clone().all(|(name, _)| is_plain(name)) {
            let lines: String = fields
                .map(|(name, shape)| format!("    {name}: {shape}\n"))
                .collect();
            let about = docstring("    ", about).replace('\n', "\n\n");
            format!("\n\nclass {name}(typing.TypedDict):\n{about}{lines}")
        } else {
            let line = |(name, shape): (&str, String)| {
                format!("    {}: {},\n", quoted(name), quoted(&shape))
            };
            format!(
                "\n\n{name} = typing.TypedDict(\"{name}\", {{\n{}}})\n",
                String::from_iter(fields.map(line))
            )
        };
    }
}

fn docstring(indent: &str, text: &str) -> String {
    match one_line(text) {
        none if none.is_empty() => none,
        text => format!("{indent}\"\"{}\"\"\n", quoted(&text)),
    }
}
