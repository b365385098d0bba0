//! `host new`: creates a guest project that can be built, tested and loaded without changes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::json;
use vnode_api::text::program_name;

use super::args::New;
use super::language::Language;
use super::output::Session;
use super::report::{Exit, Failure};
use super::templates::{self, File, Template};

/// Names that are reserved by Rust, Cargo, the SDK or the host.
const RESERVED: &str = "\
    as async await break const continue core crate dyn else enum extern false fn for guest-sdk \
    guest_sdk if impl in let loop match mod move mut pub ref return self static std struct super \
    test trait true type unsafe use where while alloc proc-macro proc_macro abstract become box \
    do final gen macro override priv try typeof unsized virtual yield build deps examples \
    incremental vnode";

/// The Cargo dependency for the copy of the SDK inside the project.
const OWN_SDK: &str = "{ path = \"guest-sdk\" }";

/// The contents of a new project.
struct Project {
    template: BTreeMap<&'static str, &'static str>,
    /// The SDK files to copy into the project. Empty if the project depends on an SDK outside its
    /// directory.
    sdk_files: &'static [File],
    sdk_folders: &'static [&'static str],
    /// The dependency specification that replaces the `{{sdk}}` placeholder in the template.
    sdk: String,
    /// The command that runs the project's tests.
    test: &'static str,
}

impl Project {
    fn of(args: &New) -> Result<Project, Failure> {
        let template = args.template.unwrap_or(Template::Entity);
        let template = template.files(args.lang).ok_or_else(|| {
            Failure::usage("this template is only for Rust")
                .next("use --template entity, web or counter")
        })?;
        let (sdk, sdk_files, sdk_folders): (_, &[File], &[&str]) = match (args.lang, &args.sdk) {
            (Language::Rust, Some(spec)) => (sdk(spec)?, &[], &[]),
            (Language::Rust, None) => (OWN_SDK.into(), templates::SDK, &["guest-sdk/", "wit/"]),
            (Language::Python, None) => ("sdk".into(), templates::PYTHON_SDK, &["sdk/"]),
            (Language::Typescript, None) => ("sdk".into(), templates::TYPESCRIPT_SDK, &["sdk/"]),
            (_, Some(_)) => return Err(Failure::usage("--sdk is only for Rust").next("omit --sdk")),
        };
        let test = match args.lang {
            Language::Rust => "cargo test",
            Language::Python => ".venv/bin/pytest",
            Language::Typescript => "npm test",
        };
        Ok(Project {
            template,
            sdk_files,
            sdk_folders,
            sdk,
            test,
        })
    }
}

/// Creates a project directory from a template. Copies the SDK into the project, unless `--sdk`
/// names another SDK to depend on.
pub(super) fn new(session: &mut Session<'_>, args: &New) -> anyhow::Result<Exit> {
    let name = &args.name;
    check_name(name)?;
    let root = PathBuf::from(name);
    refuse_used(&root)?;
    let project = Project::of(args)?;
    let (sdk, test) = (&project.sdk, project.test);
    for (path, text) in &project.template {
        let text = match fill(text, name, sdk) {
            text if path.ends_with(".md") => with_installed_name(&text, program_name()),
            text => text,
        };
        write(&root.join(path), &text)?;
    }
    for file in project.sdk_files {
        write(&root.join(file.path), file.text)?;
    }
    let mut written: Vec<&str> = project.template.keys().copied().collect();
    written.extend(project.sdk_folders);
    let body = json!({ "directory": name, "files": written, "sdk": sdk });
    let tops = written
        .iter()
        .filter_map(|path| path.split_inclusive('/').next());
    let mut tops = Vec::from_iter(tops);
    tops.dedup();
    let list = tops.join("  ");
    let [dev, deploy] = ["dev", "deploy"].map(|command| format!("{} {command}", program_name()));
    let after_build = match args.lang {
        Language::Rust => "",
        Language::Python | Language::Typescript => ", once a build has installed its packages",
    };
    let outside = match args.sdk {
        Some(_) => format!("guest-sdk: {sdk}\n"),
        None => String::new(),
    };
    let text = format!(
        "made {name}/: {list}
{outside}
next:
  cd {name}
  {dev:17}  build and run it, and reload it on every save
  {test:17}  run its tests{after_build}
  {deploy:17}  put it on a running node or cluster
"
    );
    session.print_either(&body, &text)
}

/// Readers and agents run the commands of a project's documents verbatim, so those must have the
/// name under which the program is installed.
fn with_installed_name(markdown: &str, program: &str) -> String {
    let quoted = markdown.replace("`host ", &format!("`{program} "));
    let parts = quoted
        .split("```")
        .enumerate()
        .map(|(nth, part)| match nth % 2 {
            0 => part.to_owned(),
            _ => ["\n", "\n$ "].iter().fold(part.to_owned(), |code, start| {
                code.replace(&format!("{start}host "), &format!("{start}{program} "))
            }),
        });
    Vec::from_iter(parts).join("```")
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create the directory {}", folder.display()))?;
    }
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn check_name(name: &str) -> Result<(), Failure> {
    let legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    if !(1..=32).contains(&name.len())
        || !name.starts_with(|c: char| c.is_ascii_lowercase())
        || !name.chars().all(legal)
    {
        return Err(
            Failure::usage(format!("{name:?} is not a valid guest name"))
                .next("use 1 to 32 characters from a-z, 0-9, - and _, starting with a letter"),
        );
    }
    if RESERVED.split(' ').any(|word| word == name) {
        return Err(Failure::usage(format!(
            "{name:?} is a reserved name in Rust, Cargo or the host"
        ))
        .next(format!("use another name, such as my-{name}")));
    }
    Ok(())
}

fn refuse_used(root: &Path) -> Result<(), Failure> {
    let used = match fs::read_dir(root) {
        Ok(mut entries) => entries.next().is_some(),
        // Any error other than "not found" means that the path is a file or an unreadable
        // directory.
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    };
    if used {
        return Err(Failure::new(format!(
            "{} exists and is not an empty directory",
            root.display()
        ))
        .next(
            "use another project name, or move the existing file or directory; nothing was written",
        ));
    }
    Ok(())
}

/// Converts the `--sdk` option to the TOML value of the `guest-sdk` dependency.
fn sdk(spec: &str) -> Result<String, Failure> {
    if is_version(spec) {
        return Ok(toml_string(spec));
    }
    let path = Path::new(spec);
    let found = path
        .canonicalize()
        .ok()
        .filter(|path| path.join("Cargo.toml").is_file());
    let text = found.as_deref().and_then(Path::to_str).map(toml_string);
    text.map(|text| format!("{{ path = {text} }}"))
        .ok_or_else(|| {
            Failure::usage("--sdk is neither a version nor a directory with a Cargo.toml")
                .place(path.display())
                .next("set --sdk to the guest-sdk directory, or to a version such as 0.1.0")
        })
}

/// Whether `text` is a Cargo version requirement, such as `0.1`, `0.1.0` or `=0.1.0-rc.1`.
fn is_version(text: &str) -> bool {
    let digits = text.trim_start_matches(['=', '^', '~']);
    digits.starts_with(|c: char| c.is_ascii_digit())
        && digits
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+'))
        && !Path::new(text).is_dir()
}

fn toml_string(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// Converts a project name to a Rust crate name.
fn crate_name(name: &str) -> String {
    name.replace('-', "_")
}

fn fill(text: &str, name: &str, sdk: &str) -> String {
    let with_app = match sdk.strip_suffix(" }") {
        Some(table) => format!("{table}, features = [\"app\"] }}"),
        None => format!("{{ version = {sdk}, features = [\"app\"] }}"),
    };
    text.replace("{{agents}}", templates::AGENTS)
        .replace("{{name}}", name)
        .replace("{{sdk-app}}", &with_app)
        .replace("{{crate}}", &crate_name(name))
        .replace("{{sdk}}", sdk)
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn only_the_commands_in_a_document_get_the_installed_name() {
        let page = "The\nhost runs `NAME dev`.\n```sh\nNAME deploy\n$ NAME call\n```\nhost again";
        let written = with_installed_name(&page.replace("NAME", "host"), "vnode-host");
        assert_eq!(written, page.replace("NAME", "vnode-host"));
    }

    #[test]
    fn project_name_must_be_a_valid_crate_and_service_name() {
        for name in ["a", "kv", "my-counter", "x_2", &"a".repeat(32)] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in [
            "",
            "1a",
            "-a",
            "A",
            "a b",
            "a/b",
            "..",
            "ä",
            "fn",
            "test",
            "guest-sdk",
            "vnode",
            &"a".repeat(33),
        ] {
            let error = check_name(name).unwrap_err().to_string();
            assert!(
                error.contains(&format!("{name:?}")) && error.contains("next: use"),
                "{error}"
            );
        }
    }

    #[test]
    fn host_new_refuses_to_overwrite_a_file_or_non_empty_directory() {
        let folder = tempfile::tempdir().unwrap();
        assert!(refuse_used(folder.path()).is_ok());
        assert!(refuse_used(&folder.path().join("new")).is_ok());
        let file = folder.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(refuse_used(&file).is_err());
        assert!(refuse_used(folder.path()).is_err());
    }

    #[test]
    fn sdk_option_accepts_a_directory_or_a_version() {
        assert_eq!(sdk("0.1.0").unwrap(), "\"0.1.0\"");
        assert_eq!(sdk("=1.2").unwrap(), "\"=1.2\"");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_str().unwrap();
        assert!(
            sdk(path)
                .unwrap_err()
                .to_string()
                .contains("next: set --sdk to the guest-sdk directory")
        );
        fs::write(folder.path().join("Cargo.toml"), "").unwrap();
        let real = folder.path().canonicalize().unwrap();
        assert_eq!(
            sdk(path).unwrap(),
            format!("{{ path = {:?} }}", real.to_str().unwrap())
        );
    }

    #[test]
    fn every_template_is_a_whole_project_without_placeholders() {
        let everywhere = [Template::Entity, Template::Web, Template::Counter];
        for language in Language::value_variants() {
            for template in Template::value_variants() {
                let Some(files) = template.files(*language) else {
                    assert!(*language != Language::Rust && !everywhere.contains(template));
                    continue;
                };
                let made = |path: &str| fill(files[path], "my-guest", "\"0.1.0\"");
                for path in files.keys() {
                    assert!(!made(path).contains("{{"), "{template:?}: {path}");
                }
                for path in [language.manifest(), "AGENTS.md", "README.md", "vnode.toml"] {
                    assert!(made(path).contains("my-guest"), "{template:?}: {path}");
                }
                if *language == Language::Rust {
                    let manifest: toml::Table = made("Cargo.toml").parse().unwrap();
                    let sdk = &manifest["dependencies"]["guest-sdk"];
                    assert_eq!(sdk.get("version").unwrap_or(sdk).as_str(), Some("0.1.0"));
                }
            }
        }
    }
}
