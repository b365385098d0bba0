//! Builds Python and TypeScript projects by running their SDK's build script, which writes
//! `target/NAME.wasm`. Build tools are installed inside the project directory.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use serde::Deserialize;

use super::purpose::Purpose;
use crate::cli::language::Language;
use crate::cli::report::Failure;

const PYTHON_SCRIPT: &str = "sdk/build.py";

#[derive(Deserialize)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct Pyproject {
    project: Named,
}

pub(super) fn python(dir: &Path, purpose: Purpose) -> anyhow::Result<PathBuf> {
    let name = name_in(dir, Language::Python, |text| {
        Ok(toml::from_str::<Pyproject>(text)?.project)
    })?;
    if !dir.join(PYTHON_SCRIPT).is_file() {
        bail!(
            Failure::usage(format!("the build script {PYTHON_SCRIPT} is missing"))
                .place(dir.display())
                .next("copy sdk/ from a project made with `host new NAME --lang python`")
        );
    }
    let needs = "Python 3.11 or later, with venv";
    run((dir, purpose), "python3", &[PYTHON_SCRIPT], needs)?;
    output(dir, &name)
}

pub(super) fn typescript(dir: &Path, purpose: Purpose) -> anyhow::Result<PathBuf> {
    let name = name_in(dir, Language::Typescript, |text| {
        Ok(serde_json::from_str(text)?)
    })?;
    let needs = "Node.js 26 or later, with npm";
    if !dir.join("node_modules").is_dir() {
        run(
            (dir, purpose),
            "npm",
            &["install", "--no-audit", "--no-fund"],
            needs,
        )?;
    }
    run((dir, purpose), "npm", &["run", "build"], needs)?;
    output(dir, &name)
}

fn name_in(
    dir: &Path,
    language: Language,
    parse: fn(&str) -> anyhow::Result<Named>,
) -> Result<String, Failure> {
    let manifest = dir.join(language.manifest());
    let text = std::fs::read_to_string(&manifest).map_err(anyhow::Error::from);
    let named = text.and_then(|text| parse(&text)).map_err(|error| {
        Failure::usage(format!("cannot read the project's name: {error}"))
            .place(manifest.display())
            .next("correct the file")
    })?;
    Ok(named.name)
}

/// Runs a tool in the project. Its output goes to standard error, which keeps `--format json`
/// clean.
fn run(
    (dir, purpose): (&Path, Purpose),
    program: &str,
    args: &[&str],
    needs: &str,
) -> anyhow::Result<()> {
    let mut command = Command::new(program);
    command.args(args).current_dir(dir).stdout(io::stderr());
    if let Some(folder) = python_extensions() {
        command.env("VNODE_PYTHON_EXTENSIONS", folder);
    }
    match purpose {
        Purpose::Dev => command.env("VNODE_DEV", "1"),
        Purpose::Release => command.env_remove("VNODE_DEV"),
    };
    let failure = match command.status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(_) => Failure::new(format!("`{program} {}` failed", args.join(" ")))
            .place(dir.display())
            .next("see the command's output above"),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Failure::new(format!("there is no {program} on the PATH"))
                .next(format!("install {needs}"))
        }
        Err(error) => return Err(error).with_context(|| format!("cannot run {program}")),
    };
    Err(failure.into())
}

/// The native extensions for Python guests that were installed with this program, such as the core
/// of pydantic. Every package has them at the same place relative to the binary.
fn python_extensions() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?.canonicalize().ok()?;
    let folder = program.ancestors().nth(2)?.join("share/vnode-host/python");
    folder.is_dir().then_some(folder)
}

fn output(dir: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let file = dir.join(format!("target/{name}.wasm"));
    if !file.is_file() {
        bail!(
            Failure::new("the build produced no component")
                .place(file.display())
                .next(
                    "make sure that the project's build script writes the component to this path"
                )
        );
    }
    Ok(file)
}
