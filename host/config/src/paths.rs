//! Expands `~` in path settings. The shell does not expand it in a settings file, in a systemd
//! unit's environment or in `--data=~/x`.

use std::path::{Path, PathBuf};

/// Replaces a leading `~` with the home directory.
///
/// If the unexpanded path exists, it is returned unchanged. Version 0.1.0 created a directory
/// literally named `~`, and an upgraded node must keep using the data in it.
pub fn expand_home(path: &Path) -> Result<PathBuf, String> {
    match path.strip_prefix("~") {
        Ok(rest) if !path.exists() => {
            std::env::home_dir()
                .map(|home| home.join(rest))
                .ok_or_else(|| {
                    format!(
                        "cannot expand ~ in {path:?} because the home directory is unknown; set \
                         HOME or give a full path"
                    )
                })
        }
        _ => Ok(path.to_owned()),
    }
}

/// Returns a warning if a path contains shell syntax, such as `$` or quotes, that the node does not
/// interpret.
pub(super) fn literal_warning(text: &str) -> Option<String> {
    let path = expand_home(Path::new(text)).ok()?;
    let path = path.to_str()?;
    let surprising =
        path.starts_with(['~', '"', '\'']) || path.contains('$') || path.trim() != path;
    surprising
        .then(|| format!("{text:?} is used literally as a directory name, without shell expansion"))
}
