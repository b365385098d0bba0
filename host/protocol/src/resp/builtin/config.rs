//! CONFIG: the node's settings, and the Redis settings that tools read at startup.

use super::{After, Call, lossy, wrong_arity};
use crate::resp::facts::Facts;
use crate::resp::glob;
use crate::resp::session::NodeRequest;
use crate::resp::value::Value;

/// Fixed values for the Redis settings that tools query. They report RDB and AOF as disabled.
const REDIS: &[(&str, &str)] = &[
    ("appendonly", "no"),
    ("io-threads", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("timeout", "0"),
];

/// Every setting with its value: the node's, a server guest's, and the fixed ones.
pub(super) fn all(facts: &Facts<'_>) -> Vec<(String, String)> {
    let (server, mut settings) = (facts.catalog.server(), (facts.settings)());
    // A guest's setting hides the node's of the same name.
    settings.retain(|(name, _)| of_guest(facts, name).is_none());
    let databases = ("databases".to_owned(), server.databases.max(1).to_string());
    let bulk = server
        .value_bytes_max
        .map(|bytes| ("proto-max-bulk-len".into(), bytes.to_string()));
    let clients = settings
        .iter()
        .find(|(name, _)| name == "limits.connections_max");
    let clients = clients.map(|(_, value)| ("maxclients".into(), value.clone()));
    let fixed = REDIS
        .iter()
        .map(|&(name, value)| (name.into(), value.into()));
    for setting in server
        .settings
        .iter()
        .cloned()
        .chain([databases])
        .chain(bulk)
        .chain(clients)
        .chain(fixed)
    {
        if !settings.iter().any(|(known, _)| *known == setting.0) {
            settings.push(setting);
        }
    }
    settings
}

/// The value of a guest's setting, unless it is 0, which switches a limit off.
pub(super) fn of_guest<'a>(facts: &Facts<'a>, name: &str) -> Option<&'a str> {
    let mut settings = facts.catalog.server().settings.iter();
    let found = settings.find(|(known, value)| known == name && value != "0");
    found.map(|(_, value)| value.as_str())
}

pub(super) fn get(call: &mut Call<'_>) -> After {
    let mut settings = all(call.facts);
    let patterns = call.words.skip(2);
    settings.retain(|(name, _)| {
        patterns
            .iter()
            .any(|pattern| glob::matches(pattern, name.as_bytes()))
    });
    let pairs = settings
        .into_iter()
        .map(|(name, value)| (name.into(), value.into()));
    call.reply(&Value::Map(pairs.collect()))
}

/// Changes the settings that a guest declares. The node's own settings are fixed.
pub(super) fn set(call: &mut Call<'_>) -> After {
    let declared = &call.facts.catalog.server().settings;
    if declared.is_empty() {
        return refuse(call);
    }
    if !call.words.len().is_multiple_of(2) {
        wrong_arity("config|set", call.out);
        return After::Continue;
    }
    let mut changes = Vec::new();
    for at in (2..call.words.len()).step_by(2) {
        let Some((name, _)) = declared.iter().find(|(name, _)| call.is(at, name)) else {
            let names = Vec::from_iter(declared.iter().map(|(name, _)| name.as_str()));
            return call.err(&format!(
                "Unknown option or number of arguments for CONFIG SET - '{}'; only {} can be set \
                 here, and the node's settings are fixed when it starts",
                lossy(call.word(at)),
                names.join(", ")
            ));
        };
        changes.push((
            name.clone(),
            String::from_utf8_lossy(call.word(at + 1)).into_owned(),
        ));
    }
    call.ask_node(NodeRequest::Configure(changes))
}

pub(super) fn reset_stats(call: &mut Call<'_>) -> After {
    call.ask_node(NodeRequest::ResetStats)
}

pub(super) fn refuse(call: &mut Call<'_>) -> After {
    call.err(
        "settings are fixed when the node starts; set them with flags, VNODE_* environment \
         variables or the --config file, and list them with 'host config show'",
    )
}

pub(super) fn help(call: &mut Call<'_>) -> After {
    call.help(
        "CONFIG",
        &[
            "GET <pattern>",
            "    Return parameters matching the glob-like <pattern> and their values.",
            "SET <directive> <value>",
            "    Change a setting that a guest declares.",
            "RESETSTAT",
            "    Reset the statistics that INFO shows on this node.",
        ],
    )
}
