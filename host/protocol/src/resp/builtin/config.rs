//! CONFIG: the node's settings, and the Redis settings that tools read at startup.

use super::{After, Call};
use crate::resp::glob;
use crate::resp::value::Value;

/// Fixed values for the Redis settings that tools query. They report RDB and AOF as disabled.
const REDIS: &[(&str, &str)] = &[
    ("appendonly", "no"),
    ("databases", "1"),
    ("io-threads", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("timeout", "0"),
];

pub(super) fn get(call: &mut Call<'_>) -> After {
    let mut settings = (call.facts.settings)();
    for (name, value) in REDIS {
        if !settings.iter().any(|(known, _)| known == name) {
            settings.push(((*name).to_owned(), (*value).to_owned()));
        }
    }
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
            "    Not supported: settings are fixed when the node starts.",
        ],
    )
}
