//! Paths in settings. No shell expands `~` in a file, in a unit's environment or in `--data=~/x`.

use std::path::{Path, PathBuf};

/// Replaces a leading `~` with the home directory.
///
/// A path that exists as it is written stays unchanged: version 0.1.0 created `./~`, and a node
/// must not abandon the data that it has there.
pub fn expand_home(path: &Path) -> Result<PathBuf, String> {
    match path.strip_prefix("~") {
        Ok(rest) if !path.exists() => {
            std::env::home_dir()
                .map(|home| home.join(rest))
                .ok_or_else(|| {
                    format!("{path:?} needs a home directory; set HOME or give a full path")
                })
        }
        _ => Ok(path.to_owned()),
    }
}

/// A warning for a path that is used literally although a shell would have changed it.
pub(super) fn literal_warning(text: &str) -> Option<String> {
    let path = expand_home(Path::new(text)).ok()?;
    let path = path.to_str()?;
    let surprising =
        path.starts_with(['~', '"', '\'']) || path.contains('$') || path.trim() != path;
    surprising.then(|| format!("{text:?} is used literally as the name of a directory"))
}
