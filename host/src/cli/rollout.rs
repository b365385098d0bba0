//! `host guest upgrade`, `pause`, `resume`, `advance`, `finalize` and `rollback`: rolls out a new
//! guest version on a running cluster.

mod follow;
mod text;

use std::path::Path;

use serde_json::Value;
use vnode_api::rollout::{ControlQuery, Rollout, RolloutAction, RolloutQuery, RolloutState};
use vnode_api::routes;
use vnode_api::service::Service;
use vnode_config::GuestSource;
use vnode_server::node::{self, GuestError};

pub(super) use self::follow::{Until, follow, follow_silently, report_rollback, watch};
pub(super) use self::text::{Reader, Style, differences_text, label, plan_text, rollout_text};
use super::args::{NewVersion, OfService, RollbackOptions, Terms, Upgrade, milliseconds};
use super::client::{Client, ClientError};
use super::effects;
use super::guest::Inspection;
use super::output::Session;
use super::progress::spin_while;
use super::report::{Exit, Failure};
use super::web;
use super::writes::{self, Restore};

/// The spinner's message during an upload.
pub(super) const UPLOADING: &str = "uploading and compiling the component";

/// Runs `host guest upgrade --dry-run`: uploads a component and prints its rollout plan.
pub(super) fn plan(session: &mut Session<'_>, version: &NewVersion) -> anyhow::Result<Exit> {
    let client = session.long_timeout_client()?;
    let body = spin_while(session, UPLOADING, || send_file(&client, version, true))?;
    session.print_either(
        &body,
        &plan_text(
            session,
            &client.view(&body)?,
            Style::Strict,
            Reader::Operator,
        ),
    )
}

/// Runs `host guest upgrade`: uploads a component and starts its rollout.
pub(super) fn upgrade(session: &mut Session<'_>, upgrade: &Upgrade) -> anyhow::Result<Exit> {
    let client = session.long_timeout_client()?;
    let body = spin_while(session, UPLOADING, || {
        send_file(&client, &upgrade.version, false)
    })?;
    let rollout: Rollout = client.view(&body)?;
    if upgrade.version.terms.force {
        effects::check(&client);
    }
    if !upgrade.wait {
        return session.print_either(&body, &rollout_text(&rollout));
    }
    follow(session, &client, &rollout)
}

/// Runs `host guest resume`. A running rollout is left alone, because advancing it would cut its
/// soak time short.
pub(super) fn resume(session: &mut Session<'_>, of: &OfService) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let service = rollout_service(&client, of.service.name(), false)?;
    let (rollout, body) = client.call(routes::current_rollout(&service))?;
    let options = RollbackOptions::default();
    match rollout.state {
        RolloutState::Running => session.print_either(&body, &rollout_text(&rollout)),
        _ => act(session, RolloutAction::Advance, Some(&service), options),
    }
}

/// Runs `host guest pause`, `advance` or `finalize`.
pub(super) fn control(
    session: &mut Session<'_>,
    action: RolloutAction,
    of: &OfService,
) -> anyhow::Result<Exit> {
    act(
        session,
        action,
        of.service.name(),
        RollbackOptions::default(),
    )
}

/// Applies an action to a service's rollout, and prints the result.
pub(super) fn act(
    session: &mut Session<'_>,
    action: RolloutAction,
    service: Option<&str>,
    RollbackOptions { restore, force }: RollbackOptions,
) -> anyhow::Result<Exit> {
    let client = match action == RolloutAction::Rollback {
        true => session.long_timeout_client()?,
        false => session.client()?,
    };
    let service = rollout_service(&client, service, restore)?;
    let query = ControlQuery { restore, force };
    let (rollout, body) =
        client.call(routes::control_rollout(&service, action.as_str(), &query))?;
    session.print_either(&body, &rollout_text(&rollout))?;
    if action == RolloutAction::Rollback {
        effects::check(&client);
    }
    if let Some(written) = rollout.writes.filter(|_| !session.wants_json()) {
        let restore = match restore {
            true => Restore::Done,
            false => Restore::AfterRollback,
        };
        session.print(&writes::text(&written, restore))?;
    }
    Ok(Exit::Ok)
}

/// Picks the service for a rollout command: the named one, or else the one with an unfinished
/// rollout, or else the node's only service. If `restore` is true, a service whose rollout was
/// rolled back also qualifies.
pub(super) fn rollout_service(
    client: &Client,
    named: Option<&str>,
    restore: bool,
) -> anyhow::Result<String> {
    if let Some(service) = named {
        return Ok(service.to_owned());
    }
    let body = client.fetch(routes::list_services())?;
    let open = body
        .services
        .iter()
        .filter(|service| has_open_rollout(service, restore));
    let open: Vec<&str> = open.map(|service| service.name.as_str()).collect();
    match (open.as_slice(), body.services.as_slice()) {
        ([one], _) => Ok((*one).to_owned()),
        ([], [only]) => Ok(only.name.clone()),
        ([], _) => Err(Failure::new("no rollout is under way")
            .next("start a rollout with `host guest upgrade FILE`, or name a service")
            .into()),
        (several, _) => {
            let names = several.join(", ");
            Err(
                Failure::usage(format!("several rollouts are under way: {names}"))
                    .next("add the service's name to the command")
                    .into(),
            )
        }
    }
}

fn has_open_rollout(service: &Service, restore: bool) -> bool {
    let rollout = service
        .versions
        .as_ref()
        .and_then(|all| all.rollout.as_ref());
    rollout.is_some_and(|one| match one.state {
        RolloutState::Finalized => false,
        RolloutState::RolledBack => restore,
        _ => true,
    })
}

/// Uploads a new version. Requests only a rollout plan if `plan` is true, and starts the
/// rollout otherwise.
fn send_file(client: &Client, version: &NewVersion, plan: bool) -> anyhow::Result<Value> {
    let bytes = web::with_files(component(&version.file)?, &version.files)?;
    let service = match version.service.name() {
        Some(service) => service.to_owned(),
        None => service_of(client, &version.file)?,
    };
    Ok(send(client, &service, &bytes, &version.terms, plan)?)
}

/// Reads the bytes of a component file, or of the built-in guest with that name.
pub(super) fn component(file: &Path) -> Result<Vec<u8>, GuestError> {
    node::component(&GuestSource::parse(&file.to_string_lossy()))
}

/// Uploads a component for a service, either to get a rollout plan or to start the rollout.
pub(super) fn send(
    client: &Client,
    service: &str,
    bytes: &[u8],
    terms: &Terms,
    plan: bool,
) -> Result<Value, ClientError> {
    client.send(routes::start_rollout(service, &query(terms, plan), bytes))
}

pub(super) fn query(terms: &Terms, plan: bool) -> RolloutQuery {
    RolloutQuery {
        canary: terms.canary,
        all_at_once: terms.all_at_once,
        soak_ms: terms.soak.map(milliseconds),
        force: terms.force,
        expect_divergence: terms.expect_divergence.clone(),
        plan,
        unguarded: terms.unguarded,
    }
}

/// Chooses the service for a component. If the node has exactly one service, returns its name.
/// Otherwise returns the name that the component declares.
pub(super) fn service_of(client: &Client, file: &Path) -> anyhow::Result<String> {
    let body = client.fetch(routes::list_services())?;
    match body.services.as_slice() {
        [only] => Ok(only.name.clone()),
        _ => Ok(Inspection::of(file)?.name),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::testing::FakeNode;
    use super::*;

    fn rollout(stage: &str, state: &str, moved: usize) -> Value {
        json!({
            "id": 7, "service": "kv", "state": state, "stage": stage, "moved": moved, "partitions": 64,
            "from": {"version": "0.1.0"}, "to": {"version": "0.2.0"}, "waits_for": [],
        })
    }

    #[test]
    fn the_gate_of_a_finished_rollout_shows_only_what_is_still_counted() {
        let gate_line = |state, commands, compared| {
            let mut body = rollout("canary", state, 3);
            body["soak_milliseconds"] = json!(5000);
            body["gate"] = json!({
                "state": "watching", "text": "fine", "new": {"commands": commands},
                "compared": compared,
            });
            let text = rollout_text(&serde_json::from_value(body).unwrap());
            text.lines().last().unwrap().to_owned()
        };
        for (state, commands) in [
            ("running", 0),
            ("paused", 0),
            ("rolled-back", 9),
            ("done", 9),
        ] {
            assert_eq!(
                gate_line(state, commands, json!({})),
                format!(
                    "gate       watching: fine   0s of 5s   new: {commands} commands, 0 errors, \
                     0 traps   old: 0 commands, 0 errors, 0 traps"
                )
            );
        }
        for state in ["done", "rolled-back", "finalized"] {
            assert_eq!(
                gate_line(state, 0, json!({"compared": 4, "differ": 1})),
                "gate       watching: fine   1 of 4 results differ"
            );
        }
    }

    #[test]
    fn guest_pause_command_defaults_to_the_service_with_a_running_rollout() {
        let services = json!({ "services": [
            {"name": "kv", "versions": {"rollout": {"state": "running"}}},
            {"name": "ping", "versions": null},
        ]});
        let node = FakeNode::with(&[services, rollout("canary", "paused", 3)]);
        let (exit, output, requests) = node.run("host guest pause");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(
            output,
            "rollout    kv 0.1.0 -> 0.2.0   canary   3/64 partitions   paused\n"
        );
        assert!(
            requests[1]
                .0
                .contains("/v1/services/kv/rollouts/current/pause"),
            "{requests:?}"
        );
    }

    #[test]
    fn guest_resume_advances_only_a_paused_rollout() {
        let [paused, running] = ["paused", "running"].map(|state| rollout("canary", state, 3));
        for answers in [vec![paused, running.clone()], vec![running]] {
            let (exit, _, requests) = FakeNode::with(&answers).run("host guest resume kv");
            assert_eq!(exit.unwrap(), Exit::Ok);
            let advances = requests.iter().filter(|one| one.0.contains("/advance"));
            assert_eq!(advances.count(), answers.len() - 1);
        }
    }

    #[test]
    fn guest_upgrade_with_wait_prints_each_rollout_stage_once_and_fails_on_rollback() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut back = rollout("rolled-back", "rolled-back", 0);
        back["why"] = json!("canary: 1 of 5 commands trapped");
        let node = FakeNode::with(&[
            rollout("distributing", "running", 0),
            rollout("canary", "running", 3),
            rollout("canary", "running", 3),
            back,
        ]);
        let line = format!(
            "host guest upgrade {} --service kv --wait",
            file.path().display()
        );
        let (exit, output, _) = node.run(&line);
        assert!(
            exit.unwrap_err()
                .to_string()
                .contains("1 of 5 commands trapped")
        );
        assert_eq!(
            output,
            "kv 0.1.0 -> 0.2.0   canary   3/64 partitions\n\
             kv 0.1.0 -> 0.2.0   rolled-back   0/64 partitions   canary: 1 of 5 commands trapped\n"
        );
    }
}
