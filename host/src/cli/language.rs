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
    /// A TypeScript guest. Needs Node.js and npm.
    Typescript,
}

impl Language {
    /// Detects the language of the project in `dir` from its manifest file. If there are several
    /// manifests, Rust takes precedence, then Python.
    pub(super) fn of(dir: &Path) -> Option<Language> {
        let mut all = Language::value_variants().iter().copied();
        all.find(|language| dir.join(language.manifest()).is_file())
    }

    /// The name of the manifest file that identifies a project in this language.
    pub(super) fn manifest(self) -> &'static str {
        match self {
            Self::Rust => "Cargo.toml",
            Self::Python => "pyproject.toml",
            Self::Typescript => "package.json",
        }
    }
}
