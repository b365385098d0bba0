//! Puts each new build on the nodes of `host dev`.

use std::path::{Path, PathBuf};

use vnode_api::rollout::Rollout;
use vnode_api::routes;
use vnode_ring::map::web::Secret;
use vnode_wasm::digest_of;

use super::source::Source;
use crate::cli::args::{Global, Terms};
use crate::cli::build::{self, Purpose};
use crate::cli::client::{Client, ClientError};
use crate::cli::output::Session;
use crate::cli::project::{self, Project, secrets};
use crate::cli::report::{Exit, exit_of, explain};
use crate::cli::rollout;
use crate::text::warn;

/// A built guest, and its project if that has a `vnode.toml`.
pub(super) struct Build {
    pub(super) file: PathBuf,
    pub(super) project: Option<Project>,
    /// The command that serves the pages, which the project then leaves out.
    pub(super) page_server: Option<String>,
}

impl Build {
    pub(super) fn of(source: &Source) -> anyhow::Result<Build> {
        let mut project = source.project().transpose()?;
        let file = match (&project, source) {
            (Some(project), _) => project.build(Purpose::Dev)?,
            (None, Source::Project(folder)) => build::component_of(folder, Purpose::Dev)?,
            (None, Source::Component(file)) => file.clone(),
        };
        let page_server = project.as_mut().and_then(localize);
        Ok(Build {
            file,
            project,
            page_server,
        })
    }
}

/// Adapts a project to local nodes: drops the mount's host name and the mail server. Removes and
/// returns the command of the page server.
fn localize(project: &mut Project) -> Option<String> {
    project.drop_host_name();
    project.drop_mail_server();
    project.pages.take_if(|pages| pages.dev.is_some())?.dev
}

/// Replaces the guest of the running service with newly built versions.
pub(super) struct Swapper {
    pub(super) client: Client,
    pub(super) service: String,
    pub(super) global: Global,
}

impl Swapper {
    /// Rolls a build out to all partitions at once, and waits for that. Returns false if it is
    /// already running.
    pub(super) fn swap(&self, session: &mut Session<'_>, build: &Build) -> anyhow::Result<bool> {
        match &build.project {
            Some(project) => self.deploy(session, project, &build.file),
            None => self.upgrade(session, &build.file),
        }
    }

    fn deploy(
        &self,
        session: &mut Session<'_>,
        project: &Project,
        file: &Path,
    ) -> anyhow::Result<bool> {
        let (client, bytes) = (&self.client, project.package(file, Purpose::Dev)?);
        let secrets = secrets_of(client, project)?;
        let deploy = forcing(session, |terms| {
            project::send(client, project, (&bytes, &secrets), terms)
        })?;
        deploy
            .rollout
            .iter()
            .try_for_each(|begun| self.follow(begun))?;
        project.write_client(|| Ok(client.send(routes::describe_service(&project.service))?))?;
        Ok(project::has_changes(&deploy))
    }

    fn upgrade(&self, session: &mut Session<'_>, file: &Path) -> anyhow::Result<bool> {
        let (client, bytes) = (&self.client, rollout::component(file)?);
        let (digest, served) = (digest_of(&bytes), client.fetch(routes::list_services())?);
        if served.services.iter().any(|one| one.digest == digest) {
            return Ok(false);
        }
        let body = forcing(session, |terms| {
            rollout::send(client, &self.service, &bytes, terms, false)
        })?;
        self.follow(&client.view(&body)?)?;
        Ok(true)
    }

    fn follow(&self, begun: &Rollout) -> anyhow::Result<()> {
        rollout::follow_silently(&self.global, &self.client, begun).map(drop)
    }
}

/// The values in the environment, and stand-ins for the readable secrets that have none.
fn secrets_of(client: &Client, project: &Project) -> anyhow::Result<secrets::Values> {
    let given = |name: &String| {
        Some((
            name.clone(),
            Secret(secrets::from_environment(name)?.into()),
        ))
    };
    let mut values = secrets::Values::from_iter(project.secrets.iter().filter_map(given));
    let mut missing = secrets::missing(client, project)?;
    missing.retain(|stored| !values.contains_key(stored));
    for stored in missing {
        let what = match secrets::stand_in(project, &stored) {
            Some(value) => {
                values.insert(stored.clone(), Secret(value.into()));
                "has only its stand-in, a placeholder value"
            }
            None => "has no value",
        };
        let name = secrets::own_name(&stored);
        warn(&format!(
            "the secret {name} {what}; set it as an environment variable"
        ));
    }
    Ok(values)
}

/// Begins a rollout. One that needs `--force` is forced, with a warning.
fn forcing<T>(
    session: &mut Session<'_>,
    send: impl Fn(&Terms) -> Result<T, ClientError>,
) -> anyhow::Result<T> {
    let mut terms = Terms::AT_ONCE;
    match send(&terms).map_err(anyhow::Error::from) {
        Err(refusal) if exit_of(&refusal) == Exit::Refused => {
            terms.force = true;
            let sent = send(&terms)?;
            let why = explain(&refusal).what;
            session.print(&format!(
                "warning: this version is loaded, but a deploy would stop with: {why}\n"
            ))?;
            Ok(sent)
        }
        sent => sent,
    }
}
