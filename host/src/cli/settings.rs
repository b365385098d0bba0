//! `host config`: prints the default settings, validates a file, or shows the effective settings
//! and their origins.

use std::path::Path;

use serde_json::json;
use vnode_api::text::count;
use vnode_config::{Config, FileContents, Kind, Layers, Origin, SETTINGS, Setting};

use super::args::RunArgs;
use super::output::Session;
use super::report::Exit;
use super::table::Table;
use crate::text::warn;

/// Prints a settings file with every setting commented out.
pub(super) fn default(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    if session.wants_json() {
        return values(session, &Config::default());
    }
    session.print(&default_file())?;
    Ok(Exit::Ok)
}

fn default_file() -> String {
    let mut text = String::from(
        "# Settings of a node. Each is also a flag (--ring-size) and an environment variable (VNODE_RING_SIZE);\n\
         # flags override variables, which override this file. Commented-out lines show the defaults.\n",
    );
    let (limits, own): (Vec<_>, Vec<_>) = SETTINGS
        .iter()
        .partition(|setting| setting.key.starts_with("limits."));
    for setting in own {
        text.push_str(&entry(setting, setting.key));
    }
    text.push_str("\n[limits]\n");
    for setting in limits {
        text.push_str(&entry(setting, setting.flag.replace('-', "_").as_str()));
    }
    text.push_str(
        "\n# Replication of one service, by its name; omitted values come from its guest, then from n, r and w above.\n\
         # [service.kv]\n# consistency = \"causal\"   # or \"strong\"; applies when it is first deployed\n\
         # placement = \"sharded\"   # or \"single\": strong, with all keys in one range; likewise\n\
         # n = 3\n# r = 2\n# w = 2\n\
         # pr = 0   # how many of the r replies must come from owners, not fallbacks; pw likewise for w\n# pw = 0\n\
         # dw = 0   # how many of the w replicas must have the write on disk\n\
         # node_confirms = 0   # distinct nodes that must confirm a write; 0 means w, or all reachable ones if fewer\n\
         # request_timeout = \"1s\"\n\
         # last_write_wins = false   # true loses all but one of concurrent writes\n",
    );
    text
}

fn entry(setting: &Setting, name: &str) -> String {
    let value = (setting.show)(&Config::default());
    let value = match setting.kind {
        Kind::Number | Kind::Switch => value,
        Kind::List if setting.key == "vnode" => "[\"kv\"]".into(),
        _ => toml::Value::from(value).to_string(),
    };
    format!("\n# {}\n#{name} = {value}\n", setting.help)
}

/// Validates a settings file with the same checks that a node applies at startup.
pub(super) fn check(session: &mut Session<'_>, file: &Path) -> anyhow::Result<Exit> {
    let contents = FileContents::read(file)?;
    let config = Config::resolve(&Layers {
        file: contents,
        ..Layers::default()
    })?;
    config.warnings().iter().for_each(|warning| warn(warning));
    let set = SETTINGS
        .iter()
        .filter(|setting| config.origin(setting.key) != Origin::Default)
        .count();
    if session.wants_json() {
        session.print_json(&json!({ "file": file, "ok": true, "settings": set, "services": config.services.len() }))?;
    } else {
        let ok = session.good("ok");
        let services = config.services.len();
        session.print(&format!(
            "{ok}  {}: {}, {}\n",
            file.display(),
            count(set, "setting"),
            count(services, "service")
        ))?;
    }
    Ok(Exit::Ok)
}

/// Prints the effective settings and the origin of each.
pub(super) fn show(session: &mut Session<'_>, run: &RunArgs) -> anyhow::Result<Exit> {
    let config = run.resolve()?;
    config.warnings().iter().for_each(|warning| warn(warning));
    if session.wants_json() {
        return values(session, &config);
    }
    let mut table = Table::new(&["SETTING", "VALUE", "ORIGIN"]);
    for setting in SETTINGS {
        table.row([
            setting.key.into(),
            effective(setting, &config),
            config.origin(setting.key).to_string(),
        ]);
    }
    for (service, settings) in &config.services {
        let quorum = settings.quorum;
        let number = |value: Option<u32>| value.map(|value| value.to_string());
        let lossy = settings.last_write_wins.then(|| "true".to_owned());
        let time = settings.request_timeout.map(humantime::format_duration);
        let mut demands = settings.demands;
        let demands = demands.named().map(|(name, value)| {
            let value = (*value > 0).then(|| value.to_string());
            (name, value)
        });
        let rest = [
            ("request_timeout", time.map(|time| time.to_string())),
            ("last_write_wins", lossy),
            (
                "consistency",
                config
                    .consistency
                    .get(service)
                    .map(|one| one.word().to_owned()),
            ),
            (
                "placement",
                config
                    .placement
                    .get(service)
                    .map(|one| one.word().to_owned()),
            ),
        ];
        let numbers = [
            ("n", number(quorum.n)),
            ("r", number(quorum.r)),
            ("w", number(quorum.w)),
        ];
        for (name, value) in numbers.into_iter().chain(demands).chain(rest) {
            if let Some(value) = value {
                table.row([format!("service.{service}.{name}"), value, "file".into()]);
            }
        }
    }
    session.print(&table.to_string())?;
    Ok(Exit::Ok)
}

/// Formats a setting's effective value, including defaults derived from other settings.
fn effective(setting: &Setting, config: &Config) -> String {
    let shown = (setting.show)(config);
    match setting.key {
        // With port 0, the peer port is not known until the node starts.
        "name" if shown.is_empty() => match config.peer.port() {
            0 => "node@<peer address>".into(),
            _ => config.node_name(config.peer),
        },
        "data" if shown.is_empty() => {
            let name = match (&config.name, config.peer.port()) {
                (None, 0) => "<name>".into(),
                _ => config.node_name(config.peer),
            };
            format!("./{}", config.data_dir(&name).display())
        }
        _ => shown,
    }
}

fn values(session: &mut Session<'_>, config: &Config) -> anyhow::Result<Exit> {
    let settings: Vec<_> = SETTINGS
        .iter()
        .map(|setting| {
            let origin = config.origin(setting.key).to_string();
            json!({
                "key": setting.key, "value": effective(setting, config), "origin": origin,
                "flag": format!("--{}", setting.flag), "env": setting.env, "help": setting.help,
            })
        })
        .collect();
    let mut services = json!(config.services);
    let modes = config.consistency.iter();
    let modes = modes.map(|(service, mode)| (service, "consistency", mode.word()));
    let placements = config.placement.iter();
    let placements = placements.map(|(service, one)| (service, "placement", one.word()));
    for (service, key, word) in modes.chain(placements) {
        if let Some(service) = services
            .get_mut(service)
            .and_then(|one| one.as_object_mut())
        {
            service.insert(key.into(), json!(word));
        }
    }
    session.print_json(&json!({ "settings": settings, "services": services }))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_file_parses_to_the_defaults_even_when_uncommented() {
        let file = default_file();
        let parse = |text: &str| {
            let contents = FileContents::parse(Path::new("default.toml"), text).unwrap();
            Config::resolve(&Layers {
                file: contents,
                ..Layers::default()
            })
            .unwrap()
        };
        assert_eq!(parse(&file), Config::default());
        // Uncomment every setting that has a default. A setting without a default has only the
        // placeholder `""`, and stays commented out.
        let live = |line: &str| {
            line.starts_with('#') && !line.starts_with("# ") && !line.ends_with(" = \"\"")
        };
        let lines: Vec<&str> = file
            .lines()
            .map(|line| if live(line) { &line[1..] } else { line })
            .collect();
        let config = parse(&lines.join("\n"));
        for setting in SETTINGS.iter().filter(|setting| setting.key != "vnode") {
            assert_eq!(
                (setting.show)(&config),
                (setting.show)(&Config::default()),
                "{}",
                setting.key
            );
            let empty = (setting.show)(&config).is_empty();
            assert_eq!(
                config.origin(setting.key) == Origin::Default,
                empty,
                "{}",
                setting.key
            );
        }
        assert_eq!(config.vnodes.len(), 1);
    }
}
