//! The languages of guest projects.

use std::path::Path;

use clap::ValueEnum;

/// The language of a guest project.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    /// Needs cargo and the target wasm32-wasip2.
    Rust,
    /// Needs Python 3.11 or later, with venv.
    Python,
    /// Needs Node.js and npm.
    Typescript,
}

impl Language {
    /// Detects the language of the project in `dir`. With several manifests, the first variant
    /// wins.
    pub(super) fn of(dir: &Path) -> Option<Language> {
        let mut all = Language::value_variants().iter().copied();
        all.find(|language| dir.join(language.manifest()).is_file())
    }

    /// The file that marks a project.
    pub(super) fn manifest(self) -> &'static str {
        match self {
            Self::Rust => "Cargo.toml",
            Self::Python => "pyproject.toml",
            Self::Typescript => "package.json",
        }
    }
}
