//! The steps of a deploy, from a packaged component to the closing text. The return to an earlier
//! version takes the same steps.

use anyhow::bail;
use serde::Serialize;
use vnode_api::jobs::{RecordCheck, RecordCheckQuery};
use vnode_api::project::{CallDifference, ProjectDeploy, RolloutDetails, join_secrets};
use vnode_api::rollout::{Release, Rollout, RolloutState, Writes};
use vnode_api::routes;
use vnode_api::text::count;
use vnode_protocol::app::sections;
use vnode_ring::map::project::MailServer;
use vnode_wasm::tables::DeployNotes;

use super::file::Project;
use super::{changes_schema, consent, finalize, has_changes, records, secrets, text};
use crate::cli::args::Terms;
use crate::cli::backup::remote::Remote;
use crate::cli::client::{Client, ClientError};
use crate::cli::guest::load_bytes;
use crate::cli::history::replay::rehearsal::Rehearsal;
use crate::cli::output::Session;
use crate::cli::progress::report_while;
use crate::cli::report::{Exit, Failure, explain};
use crate::cli::rollout::{self, Reader, Style, Until};
use crate::cli::writes::{self, Restore};
use crate::cli::{effects, web};
use crate::text::warn;

/// Where a deploy's component comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// It has just been built.
    Project(&'a Project),
    /// It is an earlier version, which the cluster has kept.
    Earlier(&'a Release),
}

/// A deploy that has not begun.
pub(super) struct Deploy<'a> {
    pub(super) client: &'a Client,
    /// The node's address as the user gave it.
    pub(super) endpoint: &'a str,
    pub(super) service: &'a str,
    pub(super) origin: Origin<'a>,
    /// The code with its pages and settings.
    pub(super) component: Vec<u8>,
    pub(super) terms: Terms,
    pub(super) dry_run: bool,
    /// Whether a return also restores the keys that the replaced version wrote.
    pub(super) restore: bool,
}

/// The output of `--format json`.
#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) changed: bool,
    dry_run: bool,
    pub(super) missing_secrets: Vec<String>,
    /// What the new version has found in the stored records.
    pub(super) records: Option<RecordCheck>,
    /// The differences that the replay and the rollout have found.
    differences: Vec<CallDifference>,
    /// The value of `--expect-divergence` that accepts them, if they have stopped the deploy.
    expect_divergence: Option<String>,
    /// After a return, the restorable keys that the replaced version wrote.
    #[serde(skip_serializing_if = "Option::is_none")]
    writes: Option<Writes>,
    #[serde(flatten)]
    pub(super) deploy: ProjectDeploy,
}

impl Deploy<'_> {
    /// Makes the deploy. Once there is a plan, the JSON report is printed even after a failure.
    pub(super) fn run(mut self, session: &mut Session<'_>) -> anyhow::Result<Exit> {
        let mut report = self.plan(session)?;
        let outcome = self.carry_out(session, &mut report);
        session.print_either(&report, outcome.as_deref().unwrap_or_default())?;
        outcome.map(|_| Exit::Ok)
    }

    /// The steps after the plan. Returns the closing text.
    fn carry_out(
        &mut self,
        session: &mut Session<'_>,
        report: &mut Report,
    ) -> anyhow::Result<String> {
        self.require_environment(report)?;
        self.require_force(report)?;
        (report.records.iter()).try_for_each(records::require_way_back)?;
        if let Some(refusal) = report.records.as_ref().and_then(records::refusal) {
            match self.terms.force {
                true => warn(&explain(&refusal.into()).what),
                false => bail!(refusal),
            }
        }
        self.replay_history(session, report)?;
        if self.dry_run {
            return Ok("nothing was changed\n".into());
        }
        self.roll_out(session, report)?;
        if report.changed && report.deploy.rollout.is_some() {
            records::await_repair(session, self.client, self.service);
        }
        Ok(self.closing_text(report))
    }

    /// Asks the node what the deploy would change, and prints that.
    fn plan(&mut self, session: &mut Session<'_>) -> anyhow::Result<Report> {
        let mut deploy = self.upload(session, true)?;
        let mut records = self.check_records(session, &deploy)?;
        if let Some(notes) = records.as_mut().and_then(|check| check.notes.take()) {
            DeployNotes::append(&mut self.component, &notes);
            deploy = self.upload(session, true)?;
        }
        let credentials = deploy.credentials.as_deref().unwrap_or_default();
        let (missing_secrets, style) = match self.origin {
            Origin::Earlier(_) => {
                for unset in credentials.iter().filter(|one| !one.is_set) {
                    let (name, service) = (&unset.name, self.service);
                    warn(&format!(
                        "the secret {name} has no value; after the rollback, run `host secret set \
                         {service} {}`",
                        secrets::own_name(name)
                    ));
                }
                (Vec::new(), Style::Returning)
            }
            Origin::Project(project) => (
                secrets::with_destinations(
                    secrets::missing(self.client, project)?,
                    project,
                    credentials,
                ),
                match project.strict_guard {
                    true => Style::Strict,
                    false => Style::Settling,
                },
            ),
        };
        let report = Report {
            changed: has_changes(&deploy) || !missing_secrets.is_empty(),
            dry_run: self.dry_run,
            missing_secrets,
            records,
            deploy,
            ..Report::default()
        };
        let text = text::plan(session, &report, self.endpoint, style);
        show(session, &text)?;
        Ok(report)
    }

    /// `None` if there is nothing to check, or the deploy is refused anyway.
    fn check_records(
        &self,
        session: &Session<'_>,
        deploy: &ProjectDeploy,
    ) -> anyhow::Result<Option<RecordCheck>> {
        let query = RecordCheckQuery {
            force: self.terms.force,
            keep_fields: matches!(self.origin, Origin::Earlier(_)),
        };
        match &deploy.plan {
            Some(plan) if query.force || plan.changes.needs_force.is_empty() => records::check(
                session,
                self.client,
                (self.service, &self.component),
                &query,
            ),
            _ => Ok(None),
        }
    }

    /// Refuses to remove the service's mail server only because `--env` was forgotten.
    fn require_environment(&self, report: &Report) -> Result<(), Failure> {
        let mut changes = report.deploy.settings.iter();
        if let Origin::Project(project) = self.origin
            && let Some(name) = &project.environment_with_mail
            && changes.any(|one| MailServer::is_setting(&one.setting))
            && !self.terms.force
        {
            let service = self.service;
            let why = format!("a deploy without --env would remove the mail server of {service}");
            return Err(Failure::refused(why).next(format!(
                "nothing was changed; add `--env {name}`, or remove the server with --force"
            )));
        }
        Ok(())
    }

    fn require_force(&self, report: &Report) -> Result<(), Failure> {
        let plan = report.deploy.plan.as_ref().filter(|_| !self.terms.force);
        let why = match plan.map(|plan| plan.changes.needs_force.as_slice()) {
            None | Some([]) => return Ok(()),
            Some([only]) => only.clone(),
            Some(all @ [first, ..]) => {
                format!("{} changes need --force, such as: {first}", all.len())
            }
        };
        Err(Failure::refused(why).next("nothing was changed; --force accepts the change"))
    }

    /// Looks for differences in the service's recorded commands, which may be ones that no client
    /// sends during the rollout.
    fn replay_history(
        &mut self,
        session: &mut Session<'_>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let found = report_while(session, "replaying recorded commands", || {
            self.rehearse(session, report)
        });
        // The guard still checks the rollout, so a history that cannot be read stops no deploy.
        let rehearsal = found.unwrap_or_else(|error| {
            warn(&format!(
                "the history was not replayed: {}",
                explain(&error).what
            ));
            Rehearsal::default()
        });
        if let calls @ 1.. = rehearsal.calls() {
            let calls = count(calls, "recorded command");
            show(
                session,
                &format!("replay     compared both versions on {calls}\n"),
            )?;
        }
        let differences = rehearsal.into_differences();
        if differences.is_empty() {
            return Ok(());
        }
        match self.seek_consent(session, report, differences)? {
            None => Ok(()),
            Some(next) if self.dry_run => show(session, &format!("{next}\n")),
            Some(next) => bail!(
                Failure::refused("the new version gives different results for recorded commands")
                    .next(format!("nothing was changed; {next}"))
            ),
        }
    }

    fn rehearse(&self, session: &Session<'_>, report: &Report) -> anyhow::Result<Rehearsal> {
        let (client, service) = (self.client, self.service);
        let expected = self.terms.expect_divergence.as_deref();
        let plan = report.deploy.plan.as_ref();
        let (Some(plan), Origin::Project(project)) = (plan, self.origin) else {
            return Ok(Rehearsal::default());
        };
        if !plan.guarded
            || expected == Some("*")
            || client
                .fetch(routes::show_history(service))?
                .retention_ms
                .is_none()
        {
            return Ok(Rehearsal::default());
        }
        let old = client.download(routes::get_version(service, &plan.from.digest))?;
        let [from, to] =
            [&old, &self.component].map(|one| (sections::code_of(one), sections::source_of(one)));
        if from == to {
            return Ok(Rehearsal::default());
        }
        let remote = Remote::through(session, session.long_timeout_client_of(self.endpoint)?);
        Rehearsal::run(
            &remote,
            (service, &project.settings),
            || Ok([load_bytes(&old)?, load_bytes(&self.component)?]),
            |command| consent::covers(expected, command),
        )
    }

    /// Changes the cluster, and waits until the new version answers. After a rollback because of
    /// differences that the author then accepts, it begins again.
    fn roll_out(&mut self, session: &mut Session<'_>, report: &mut Report) -> anyhow::Result<()> {
        self.set_secrets_and_upload(session, report)?;
        while let Some(begun) = report.deploy.rollout.clone() {
            let ended = match report.changed || begun.state != RolloutState::Done {
                true => {
                    rollout::watch(session, self.client, &begun, Until::Settled, Reader::Author)
                }
                false => {
                    let mut sink = std::io::sink();
                    let quiet = &mut Session::new(session.global(), &mut sink);
                    rollout::watch(quiet, self.client, &begun, Until::Settled, Reader::Author)
                }
            };
            let (ended, _) = ended?;
            // An earlier command may have begun this rollout, and was then interrupted.
            report.changed |= begun.state != RolloutState::Done;
            report.deploy.rollout = Some(ended.clone());
            if ended.state != RolloutState::RolledBack {
                return self.conclude(session, report, &ended);
            }
            let next = match self.details(&ended) {
                RolloutDetails {
                    failure: None,
                    differences,
                    ..
                } if !differences.is_empty() => self.seek_consent(session, report, differences)?,
                _ => Some(format!("`host logs {}` shows any traps", self.service)),
            };
            if let Some(next) = next {
                let failure = rollout::report_rollback(session, self.client, &ended)?;
                let from = rollout::label(&ended.from);
                bail!(failure.next(format!("{from} still serves; {next}")));
            }
            report.deploy = self.upload(session, false)?;
        }
        Ok(())
    }

    fn set_secrets_and_upload(
        &self,
        session: &Session<'_>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let values: secrets::Values = match self.origin {
            Origin::Project(project) => (report.missing_secrets.iter())
                .map(|name| Ok((name.clone(), secrets::obtain(project, name)?)))
                .collect::<anyhow::Result<_>>()?,
            Origin::Earlier(_) => secrets::Values::new(),
        };
        if !values.is_empty() && report.deploy.credentials.is_some() {
            let query = rollout::query(&self.terms, false);
            let body = join_secrets(&values, &self.component);
            let request = routes::deploy_project_with_secrets(self.service, &query, &body);
            let upload = || self.client.fetch(request);
            report.deploy = report_while(session, rollout::UPLOADING, upload)?;
            return Ok(());
        }
        // A node before 0.1.4 takes secrets only one by one, and only for a service that exists.
        let is_new = report.deploy.is_new;
        if is_new {
            report.deploy = self.upload(session, false)?;
        }
        for (name, value) in &values {
            self.client
                .send(routes::set_secret(self.service, name, &value.0))?;
        }
        if !is_new {
            report.deploy = self.upload(session, false)?;
        }
        Ok(())
    }

    /// Completes a rollout that has succeeded.
    fn conclude(
        &self,
        session: &mut Session<'_>,
        report: &mut Report,
        ended: &Rollout,
    ) -> anyhow::Result<()> {
        if let Origin::Project(_) = self.origin {
            // Show the differences that were found too late to roll the deploy back.
            let late = self.details(ended).differences;
            let text = rollout::differences_text(session, &late);
            show(session, &text)?;
            report.differences.extend(late);
            return Ok(());
        }
        effects::check(self.client);
        // Finalize a return to an earlier version, as a rollback is final too. Otherwise, running
        // the same command again would undo the return.
        if ended.state == RolloutState::Done && !changes_schema(ended) {
            match finalize(self.client, self.service) {
                Ok(rollout) => report.deploy.rollout = Some(rollout),
                Err(error) => warn(&format!("the rollback is not finalized: {error}")),
            }
        }
        let writes = match self.restore {
            true => routes::restore_replaced_writes(self.service),
            false => routes::list_replaced_writes(self.service),
        };
        report.writes = match self.client.fetch(writes) {
            Err(error) if self.restore => {
                let (service, why) = (self.service, explain(&error.into()).what);
                let what =
                    format!("{service} was rolled back, but its keys are not restored: {why}");
                bail!(Failure::new(what).next("`host status` shows the repair of its indexes"));
            }
            writes => writes.ok(),
        };
        Ok(())
    }

    fn closing_text(&self, report: &Report) -> String {
        if !report.changed {
            return String::new();
        }
        let (service, rollout) = (self.service, report.deploy.rollout.as_ref());
        let head = match self.origin {
            Origin::Project(_) => format!("{service} is deployed\n"),
            Origin::Earlier(release) => {
                // Prefer the rollout's release. The record check appends notes to the component,
                // which changes its digest.
                let release = rollout.map_or(release, |rollout| &rollout.to);
                let restore = match self.restore {
                    true => Restore::Done,
                    false => Restore::AfterReturn {
                        service,
                        digest: &release.digest,
                    },
                };
                let written = report.writes.as_ref();
                format!("{service} has returned to {}\n", rollout::label(release))
                    + &written.map_or(String::new(), |all| writes::text(all, restore))
            }
        };
        let outlook = rollout.map(text::outlook).unwrap_or_default();
        format!("{head}{}{outlook}", web::text_of(self.client, service))
    }

    /// Shows differences, and asks whether they are intended. If so, they are expected from now on.
    /// Otherwise returns the advice on how to accept them.
    fn seek_consent(
        &mut self,
        session: &mut Session<'_>,
        report: &mut Report,
        differences: Vec<CallDifference>,
    ) -> anyhow::Result<Option<String>> {
        let text = rollout::differences_text(session, &differences);
        show(session, &text)?;
        let expected = consent::extend(self.terms.expect_divergence.as_deref(), &differences);
        report.differences.extend(differences);
        if !self.dry_run && consent::ask(session)? {
            self.terms.expect_divergence = Some(expected);
            return Ok(None);
        }
        let flag = consent::flag(&expected);
        report.expect_divergence = Some(expected);
        Ok(Some(format!(
            "if these differences are intended, deploy with {flag}"
        )))
    }

    /// Empty if the node is of an earlier release, or another rollout has begun.
    fn details(&self, rollout: &Rollout) -> RolloutDetails {
        let details = self
            .client
            .fetch(routes::rollout_details(self.service))
            .ok();
        details
            .filter(|one| one.rollout == rollout.id)
            .unwrap_or_default()
    }

    /// Uploads the component, to plan its deploy or to make it.
    fn upload(&self, session: &Session<'_>, plan: bool) -> Result<ProjectDeploy, ClientError> {
        let (service, query) = (self.service, rollout::query(&self.terms, plan));
        let request = match self.origin {
            Origin::Project(_) => routes::deploy_project(service, &query, &self.component),
            Origin::Earlier(release) => {
                routes::return_to_version(service, &release.digest, &query, &self.component)
            }
        };
        report_while(session, rollout::UPLOADING, || self.client.fetch(request))
    }
}

/// Prints text, unless the output is JSON.
fn show(session: &mut Session<'_>, text: &str) -> anyhow::Result<()> {
    if !session.wants_json() {
        session.print(text)?;
        session.out.flush()?;
    }
    Ok(())
}
