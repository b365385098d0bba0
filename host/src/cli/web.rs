//! The web options of `host service` and `host guest`. They are not fields of those commands,
//! because adding a field to their public types would break the released API.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Arg, ArgAction, ArgMatches, ValueHint, value_parser};
use vnode_api::web::{Web, WebService, WebServiceChange};
use vnode_protocol::app::files;

use super::client::Client;
use super::report::Failure;

/// The value that empties a list.
const NONE: &str = "none";
/// The one directory whose name starts with a dot and that is meant to be served (RFC 8615).
const WELL_KNOWN: &str = ".well-known";
/// The highest `component_bytes_max`; a node's own limit may be lower.
const FILES_BYTES_MAX: u64 = 1 << 30;

fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .value_name(value)
        .help(help)
        .help_heading("Web")
}

pub(super) fn static_args() -> [Arg; 2] {
    let directory = option(
        "static",
        "DIR",
        "Serve the files in this directory with this version of the guest",
    )
    .value_parser(value_parser!(PathBuf))
    .value_hint(ValueHint::DirPath);
    let none = Arg::new("no-static")
        .long("no-static")
        .help("Remove the files of an earlier --static, which otherwise stay")
        .help_heading("Web")
        .action(ArgAction::SetTrue)
        .conflicts_with("static");
    [directory, none]
}

pub(super) fn mount_arg() -> Arg {
    let help =
        "Serve the routes and files on this host name, under this prefix, or both [default: /]";
    option("mount", "HOST/PREFIX", help)
}

/// The options of `host service set`.
pub(super) fn setting_args() -> [Arg; 5] {
    let list = |name, value, help| option(name, value, help).action(ArgAction::Append);
    [
        mount_arg(),
        list(
            "cors",
            "ORIGIN",
            "Replace the origins whose pages may call the service; * for all, or none",
        ),
        list(
            "issuer",
            "URL",
            "Replace the OpenID Connect issuers whose tokens are accepted, or none",
        ),
        list(
            "audience",
            "AUDIENCE",
            "The audience that those tokens must have: one for all issuers, or one for each",
        )
        .requires("issuer"),
        list(
            "may-call",
            "SERVICE",
            "Replace the services that procedures may call once the cluster has users, or none",
        ),
    ]
}

/// The web options of one command line.
#[derive(Clone, Debug, Default)]
pub(super) struct WebOptions {
    static_dir: Option<PathBuf>,
    no_static: bool,
    pub(super) mount: Option<String>,
    cors: Option<Vec<String>>,
    issuers: Option<Vec<String>>,
    audiences: Vec<String>,
    may_call: Option<Vec<String>>,
}

impl WebOptions {
    pub(super) fn of(mut matches: &ArgMatches) -> WebOptions {
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let list = |name| {
            Some(Vec::from_iter(
                matches.try_get_many::<String>(name).ok()??.cloned(),
            ))
        };
        WebOptions {
            static_dir: matches.try_get_one("static").ok().flatten().cloned(),
            no_static: matches!(matches.try_get_one::<bool>("no-static"), Ok(Some(true))),
            mount: list("mount").and_then(|mut mounts| mounts.pop()),
            cors: list("cors"),
            issuers: list("issuer"),
            audiences: list("audience").unwrap_or_default(),
            may_call: list("may-call"),
        }
    }

    /// The change of settings, if an option asks for one.
    pub(super) fn change(&self) -> Result<Option<WebServiceChange>, Failure> {
        let entries = |list: &Vec<String>| {
            if *list == [NONE] {
                Vec::new()
            } else {
                list.clone()
            }
        };
        let issuers = self.issuers.as_ref().map(entries);
        let count = issuers.as_ref().map_or(0, Vec::len);
        if self.audiences.len() != count && (self.audiences.len() != 1 || count == 0) {
            return Err(Failure::usage("--issuer and --audience do not match")
                .next("give one --audience for all issuers, or one for each"));
        }
        let audiences = self.audiences.iter().cloned().cycle();
        let change = WebServiceChange {
            mount: self.mount.clone(),
            cors: self.cors.as_ref().map(entries).map(BTreeSet::from_iter),
            issuers: issuers.map(|urls| urls.into_iter().zip(audiences).collect()),
            may_call: self.may_call.as_ref().map(entries).map(BTreeSet::from_iter),
        };
        Ok((change != WebServiceChange::default()).then_some(change))
    }

    /// Appends the files of `--static` to a component.
    pub(super) fn with_files(&self, mut component: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        if self.no_static {
            files::append_none(&mut component);
        } else if let Some(directory) = &self.static_dir {
            let size = component.len();
            append_directory(&mut component, directory, "")?;
            if component.len() == size {
                let failure = Failure::usage("the --static directory has no file to serve");
                return Err(failure
                    .place(directory.display())
                    .next("build the site first")
                    .into());
            }
        }
        Ok(component)
    }
}

/// Appends files in the order of their names, so that equal directories give equal digests. Hidden
/// files and symbolic links are left out, because they could publish what was not meant to be.
fn append_directory(component: &mut Vec<u8>, directory: &Path, prefix: &str) -> anyhow::Result<()> {
    let unreadable = |path: &Path| format!("cannot read {} for --static", path.display());
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| unreadable(directory))?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (name, path) = (entry.file_name(), entry.path());
        let name = name.to_str().with_context(|| unreadable(&path))?;
        let (metadata, served_as) = (
            entry.metadata().with_context(|| unreadable(&path))?,
            format!("{prefix}/{name}"),
        );
        if name.starts_with('.') && name != WELL_KNOWN {
            continue;
        } else if metadata.is_dir() {
            append_directory(component, &path, &served_as)?;
        } else if !metadata.is_file() {
            super::output::warn(&format!(
                "{} is left out: it is not a regular file",
                path.display()
            ));
        } else if component.len() as u64 + metadata.len() > FILES_BYTES_MAX {
            let failure = Failure::usage("the --static files are larger than 1 GiB");
            return Err(failure
                .place(path.display())
                .next("serve large files from elsewhere")
                .into());
        } else {
            files::append(
                component,
                &served_as,
                &fs::read(&path).with_context(|| unreadable(&path))?,
            );
        }
    }
    Ok(())
}

/// Describes how a service appears on the node's web listener; empty if it does not.
pub(super) fn text_of(client: &Client, service: &str) -> String {
    // A node of an older release lacks the route.
    let Web { url, services } = client.fetch("/v1/web").unwrap_or_default();
    let found = services
        .iter()
        .find(|one| one.service.eq_ignore_ascii_case(service));
    let url = url.unwrap_or_else(|| "not listening; see `host status`".into());
    found.map_or_else(String::new, |one| {
        format!("web        {url}\n{}", settings_text(one))
    })
}

pub(super) fn settings_text(service: &WebService) -> String {
    let issuers = service
        .issuers
        .iter()
        .map(|(url, audience)| format!("{url} for {audience}"));
    let counts = format!(
        "{} ({} routes, {} public commands, {} files)",
        service.mount,
        service.routes.len(),
        service.public.len(),
        service.files
    );
    let lines = [
        ("mount", vec![counts]),
        ("cors", service.cors.iter().cloned().collect()),
        ("issuers", issuers.collect()),
        ("may call", service.may_call.iter().cloned().collect()),
    ];
    let lines = lines.into_iter().filter(|(_, values)| !values.is_empty());
    lines
        .map(|(label, values)| format!("{label:<10} {}\n", values.join(", ")))
        .collect()
}
