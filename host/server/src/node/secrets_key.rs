//! Reads the file that `--secrets-key-file` names.

use vnode_access::app::keyring::Key;
use vnode_config::{Config, text_file};

use super::{NodeError, system};

/// The node's keys; none if it has no key file.
pub(super) fn read(config: &Config) -> Result<Vec<Key>, NodeError> {
    let Some(path) = &config.secrets_key_file else {
        return Ok(Vec::new());
    };
    let text = text_file::read(path).map_err(|error| error.to_string());
    text.and_then(|text| Key::parse_file(&text)).map_err(|why| {
        system("read --secrets-key-file")(std::io::Error::other(format!(
            "{}: {why}\n  next: copy the cluster's key there; `openssl rand -base64 32` makes a \
             first one",
            path.display()
        )))
    })
}
