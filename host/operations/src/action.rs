//! Decodes the name and the options of an operation.

use serde::Deserialize;
use serde_json::{Value, json};
use vnode_outbound::{Error, Headers};

use crate::operations::files::FileAction;

/// The limit on an operation's name and options, which include a request's URL and headers.
const OPTIONS_BYTES_MAX: usize = 128 << 10;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Action {
    Fetch(Fetch),
    Read {
        body: u32,
        #[serde(default)]
        all: bool,
    },
    Open {},
    Write {
        body: u32,
    },
    Pipe {
        from: u32,
        to: u32,
    },
    Close {
        body: u32,
    },
    Respond {
        status: u16,
        #[serde(default)]
        headers: Headers,
        body: u32,
    },
    Sleep {
        ms: u64,
    },
    #[serde(skip)]
    File(FileAction),
    Part {
        body: u32,
        content_type: String,
    },
    Disconnected {},
    Attempt {},
    Abort {
        id: u32,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fetch {
    pub(crate) method: String,
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) headers: Headers,
    pub(crate) body: Option<u32>,
}

impl Action {
    pub(crate) fn parse(name: &str, options: &str) -> Result<Action, Error> {
        if name.len() + options.len() > OPTIONS_BYTES_MAX {
            return Err(Error::TooBig(format!(
                "the options of {name:.40} exceed {OPTIONS_BYTES_MAX} bytes"
            )));
        }
        serde_json::from_str(options)
            .and_then(|options: Value| match name.strip_prefix("file-") {
                Some(name) => serde_json::from_value(json!({name: options})).map(Action::File),
                None => serde_json::from_value(json!({name: options})),
            })
            .map_err(|why| Error::Invalid(format!("the operation {name:.40} is invalid: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_or_option_is_named_in_the_error() {
        for (name, options, part) in [
            ("teleport", "{}", "unknown variant `teleport`"),
            ("open", r#"{"size": 1}"#, "unknown field `size`"),
            ("read", "{}", "missing field `body`"),
            ("sleep", r#"{"ms": -1}"#, "-1"),
        ] {
            let error = Action::parse(name, options).err().unwrap().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
