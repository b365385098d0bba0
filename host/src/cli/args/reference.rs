//! Generates the manual's reference pages for commands and settings, and checks that they are up to
//! date.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use clap::{Arg, CommandFactory};
use vnode_config::{Config, SETTINGS, Setting};

use super::CommandLine;
use super::help::{Group, grouped_settings};

const COMMANDS_INTRODUCTION: &str = "\
# Command line

<!-- Generated from the code: UPDATE_DOCS=1 make unit CRATE=. FILTER=reference -->

`host` without a command starts a node, as `host run` does; [Settings](settings.md) lists its flags.
The admin commands call the HTTP API of one node, and [log in](../guides/access.md#logging-in) with
`VNODE_TOKEN`, or `VNODE_USER` and `VNODE_PASSWORD`. [Errors](errors.md#exit-codes) lists the exit
codes.

A command that acts on a service takes its name as the first argument; `--as` names a new service.
`--dry-run` shows a change without making it. Every command that asks for `--yes` also has
`--dry-run`, which wins if both are given.

`<ARGUMENT>` is required and `[ARGUMENT]` is optional. Where subcommands share an argument, the
first describes it and the others only name it. Every command accepts these options:
";

const SETTINGS_INTRODUCTION: &str = "\
# Settings

<!-- Generated from the code: UPDATE_DOCS=1 make unit CRATE=. FILTER=reference -->

Each setting is a flag, a key in the file, and a variable: `--sync-interval` is also
`VNODE_SYNC_INTERVAL`. [Configuration](configuration.md) explains the sources and the values.
";

/// The help of `<SERVICE>`, which the introduction gives once for all commands.
const SERVICE_HELP: &str = "Name of the service";

/// The latest description of each argument in a section of the page.
type Described = BTreeMap<String, String>;

/// Escapes text outside its code spans, as one line of Markdown.
fn markdown(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    let parts: Vec<_> = text.split('`').enumerate().map(escape).collect();
    parts.join("`").replace('\n', " ")
}

fn cell(text: &str) -> String {
    markdown(text).replace('|', "\\|")
}

fn argument_help(arg: &Arg) -> String {
    let mut help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let names: Vec<_> = values.iter().map(|value| value.get_name()).collect();
        if !names.is_empty() && !arg.is_hide_possible_values_set() {
            help += &format!(" [one of: {}]", names.join(", "));
        }
        if let [default] = arg.get_default_values() {
            help += &format!(" [default: {}]", default.display());
        }
    }
    if let Some(variable) = arg.get_env() {
        help += &format!(" [env: {}]", variable.display());
    }
    markdown(&help)
}

fn argument_item(arg: &Arg) -> String {
    format!("- `{arg}`: {}\n", argument_help(arg))
}

/// The visible arguments, without the settings, which have their own page.
fn arguments(command: &clap::Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| {
        let variable = arg.get_env().unwrap_or_default();
        let is_setting = SETTINGS.iter().any(|setting| variable == setting.env);
        !arg.is_hide_set() && arg.get_id() != "help" && !is_setting
    })
}

fn subcommands(command: &clap::Command) -> impl Iterator<Item = &clap::Command> {
    let all = command.get_subcommands();
    all.filter(|one| !one.is_hide_set() && one.get_name() != "help")
}

/// Describes a command and its subcommands. An argument that the section has already described in
/// the same words is only named.
fn describe(command: &clap::Command, parent: &str, described: &mut Described) -> String {
    let path = format!("{parent} {}", command.get_name());
    let mut usage = path.clone();
    let mut repeated = Vec::new();
    let mut items = String::new();
    for arg in arguments(command).filter(|arg| !arg.is_global_set()) {
        if arg.is_positional() {
            usage += &format!(" {arg}");
        }
        let help = argument_help(arg);
        let previous = described.insert(arg.to_string(), help.clone());
        if previous.as_ref() == Some(&help) {
            repeated.extend(arg.get_long().map(|name| format!("`--{name}`")));
        } else if !arg.is_positional() || help != SERVICE_HELP {
            items += &argument_item(arg);
        }
    }

    let about = markdown(&command.get_about().expect(&path).to_string());
    let repeats_heading = parent == "host" && usage == path;
    let mut text = if repeats_heading {
        format!("\n{about}.\n")
    } else {
        format!("\n**`{usage}`**: {about}.\n")
    };
    if !repeated.is_empty() {
        text += &format!("Also takes {}.\n", repeated.join(", "));
    }
    if !items.is_empty() {
        text += &format!("\n{items}");
    }
    text.extend(subcommands(command).map(|child| describe(child, &path, described)));
    text
}

fn commands_page() -> String {
    let mut root = CommandLine::command();
    root.build();
    let mut page = format!("{COMMANDS_INTRODUCTION}\n");
    let global = arguments(&root).filter(|arg| arg.is_global_set());
    page.extend(global.map(argument_item));
    for command in subcommands(&root) {
        page += &format!("\n## host {}\n", command.get_name());
        page += &describe(command, "host", &mut Described::new());
    }
    page
}

fn setting_row(setting: &Setting) -> String {
    let (flag, key, help) = (setting.flag, setting.key, cell(setting.help));
    let default = match (setting.show)(&Config::default()) {
        none if none.is_empty() => none,
        value => format!("`{value}`"),
    };
    format!("| `--{flag}` | `{key}` | {default} | {help} |\n")
}

fn settings_page() -> String {
    let mut page = SETTINGS_INTRODUCTION.to_owned();
    for settings in grouped_settings().chunk_by(|a, b| Group::of(a) == Group::of(b)) {
        page += &format!("\n## {}\n\n", Group::of(settings[0]).title());
        page += "| Flag | Key | Default | Meaning |\n|---|---|---|---|\n";
        page.extend(settings.iter().copied().map(setting_row));
    }
    page
}

#[test]
fn generated_cli_and_settings_reference_pages_are_up_to_date() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference");
    for (name, page) in [
        ("cli.md", commands_page()),
        ("settings.md", settings_page()),
    ] {
        if std::env::var_os("UPDATE_DOCS").is_some() {
            fs::write(folder.join(name), &page).unwrap();
        }
        assert!(
            fs::read_to_string(folder.join(name)).is_ok_and(|committed| committed == page),
            "{name} is stale: run `UPDATE_DOCS=1 make unit CRATE=. FILTER=reference`"
        );
    }
}
