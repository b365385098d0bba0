//! The project templates and SDKs for `host new`, embedded in the binary.
//!
//! Each template is a directory in `host/templates`, whose files use the placeholders `{{name}}`,
//! `{{crate}}`, and `{{sdk}}` or `{{sdk-app}}`, which enables the SDK's feature `app`.

use clap::ValueEnum;

/// The template of a new Rust project.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Template {
    /// A key-value store: SET, GET, DEL and KEYS.
    Kv,
    /// A counter service: the smallest guest that stores data.
    Counter,
    /// Replies with its node and partition; stores no data.
    Ping,
    /// A project skeleton with one command.
    Empty,
    /// A web application with a page and sign-in.
    Web,
    /// A page that shows changes live.
    Live,
}

/// One file of a project.
#[derive(Clone, Copy, Debug)]
pub(super) struct File {
    /// The file's path within the project.
    pub(super) path: &'static str,
    /// The file's contents. Template files contain placeholders.
    pub(super) text: &'static str,
}

/// Includes a list of embedded files that `build.rs` generated.
macro_rules! embedded {
    ($list:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $list, ".rs"))
    };
}

/// The files of the Rust SDK: the `guest-sdk/` crate, and the `wit/` definitions from which its
/// bindings are generated.
pub(super) const SDK: &[File] = embedded!("sdk");
pub(super) const PYTHON: &[File] = embedded!("python");
/// The files of the Python SDK: the `sdk/` directory, which includes the `wit/` definitions.
pub(super) const PYTHON_SDK: &[File] = embedded!("python-sdk");
pub(super) const TYPESCRIPT: &[File] = embedded!("typescript");
/// The files of the TypeScript SDK: the `sdk/` directory, which includes the `wit/` definitions.
pub(super) const TYPESCRIPT_SDK: &[File] = embedded!("typescript-sdk");

macro_rules! files {
    ($template:literal $(+ $more:literal)*) => {
        &[
            // The manifest is stored as `Cargo.toml.in`, because `cargo install --git` parses every
            // Cargo.toml in the repository.
            files!($template, "Cargo.toml", "Cargo.toml.in"),
            // The template's `.gitignore` is stored without the dot, so that Git does not apply it
            // to this repository.
            files!($template, ".gitignore", "gitignore"),
            files!($template, "README.md", "README.md"),
            files!($template, "rustfmt.toml", "rustfmt.toml"),
            files!($template, "src/lib.rs", "src/lib.rs"),
            files!($template, "tests/vnode.rs", "tests/vnode.rs"),
            $(files!($template, $more, $more),)*
        ]
    };
    ($template:literal, $path:literal, $source:literal) => {
        File {
            path: $path,
            text: include_str!(concat!("../../templates/", $template, "/", $source)),
        }
    };
}

impl Template {
    /// Returns the template's files.
    pub(super) fn files(self) -> &'static [File] {
        match self {
            Self::Kv => files!("kv"),
            Self::Counter => files!("counter"),
            Self::Ping => files!("ping"),
            Self::Empty => files!("empty"),
            Self::Web => files!("web" + "static/index.html" + "static/app.js"),
            Self::Live => files!("live" + "static/index.html" + "static/app.js"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_project_template_file_is_embedded_in_the_binary() {
        for template in Template::value_variants() {
            let name = template.to_possible_value().unwrap().get_name().to_owned();
            let root = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("templates")
                .join(name);
            let mut on_disk = 0;
            let mut folders = vec![root.clone()];
            while let Some(folder) = folders.pop() {
                for entry in std::fs::read_dir(folder).unwrap() {
                    let path = entry.unwrap().path();
                    if path.is_dir() {
                        folders.push(path);
                    } else {
                        on_disk += 1;
                    }
                }
            }
            assert_eq!(template.files().len(), on_disk, "{}", root.display());
        }
    }

    #[test]
    fn embedded_sdk_copy_refers_to_no_files_outside_the_new_project() {
        let text = |path: &str| SDK.iter().find(|file| file.path == path).unwrap().text;
        assert!(text("guest-sdk/src/lib.rs").contains("macro_rules! export"));
        assert!(text("wit/world.wit").contains("world guest"));
        assert_eq!(text("guest-sdk/wit/world.wit"), text("wit/world.wit"));
        let manifest: toml::Table = text("guest-sdk/Cargo.toml").parse().unwrap();
        let source: toml::Table = include_str!("../../../guest-sdk/Cargo.toml")
            .parse()
            .unwrap();
        assert_eq!(manifest["package"]["version"], source["package"]["version"]);
        let workspace: toml::Table = include_str!("../../../Cargo.toml").parse().unwrap();
        assert_eq!(
            manifest["package"]["edition"],
            workspace["workspace"]["package"]["edition"]
        );
        assert!(manifest["dependencies"]["wit-bindgen"]["version"].is_str());
        assert!(!manifest.to_string().contains("workspace"), "{manifest}");
    }

    #[test]
    fn project_templates_use_only_known_placeholders() {
        for file in Template::value_variants()
            .iter()
            .flat_map(|template| template.files())
            .chain(PYTHON)
            .chain(TYPESCRIPT)
        {
            for rest in file.text.split("{{").skip(1) {
                let word = rest.split("}}").next().unwrap();
                assert!(
                    ["name", "crate", "sdk", "sdk-app"].contains(&word),
                    "{}: {word}",
                    file.path
                );
            }
        }
    }
}
