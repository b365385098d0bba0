//! Generates the manual's reference pages for commands and settings, and checks that they are up to
//! date.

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
`--dry-run`, which wins if both are given. Every command accepts these options:
";

const SETTINGS_INTRODUCTION: &str = "\
# Settings

<!-- Generated from the code: UPDATE_DOCS=1 make unit CRATE=. FILTER=reference -->

Each setting is a flag, a key in the file, and a variable: `--sync-interval` is also
`VNODE_SYNC_INTERVAL`. [Configuration](configuration.md) explains the sources and the values.
";

/// Escapes text for a Markdown table cell. Inside code spans, only `|` needs escaping.
fn cell(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    let parts: Vec<_> = text.split('`').enumerate().map(escape).collect();
    parts.join("`").replace('|', "\\|").replace('\n', " ")
}

fn argument_row(arg: &Arg) -> String {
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
    format!("| {} | {} |\n", cell(&format!("`{arg}`")), cell(&help))
}

/// Formats the arguments as a Markdown table. Returns an empty string if there are none to list.
fn argument_table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let is_setting = |arg: &Arg| {
        let variable = arg.get_env().unwrap_or_default();
        SETTINGS.iter().any(|setting| variable == setting.env)
    };
    let is_listed = |arg: &&Arg| !arg.is_hide_set() && arg.get_id() != "help" && !is_setting(arg);
    match args.filter(is_listed).map(argument_row).collect::<String>() {
        rows if rows.is_empty() => rows,
        rows => format!("\n| Argument | Meaning |\n|---|---|\n{rows}"),
    }
}

fn subcommands(command: &clap::Command) -> impl Iterator<Item = &clap::Command> {
    let all = command.get_subcommands();
    all.filter(|one| !one.is_hide_set() && one.get_name() != "help")
}

/// Appends a section for each subcommand of the command at `path`.
fn describe_subcommands(command: &clap::Command, path: &str, page: &mut String) {
    let heading = if path == "host" { "##" } else { "###" };
    for command in subcommands(command) {
        let path = format!("{path} {}", command.get_name());
        let about = command.get_about().expect(&path).to_string();
        *page += &format!("\n{heading} {path}\n\n{}.\n", cell(&about));
        *page += &argument_table(command.get_arguments().filter(|arg| !arg.is_global_set()));
        describe_subcommands(command, &path, page);
    }
}

fn commands_page() -> String {
    let mut command = CommandLine::command();
    command.build();
    let mut page = COMMANDS_INTRODUCTION.to_owned();
    page += &argument_table(command.get_arguments().filter(|arg| arg.is_global_set()));
    describe_subcommands(&command, "host", &mut page);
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
