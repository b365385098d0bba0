//! The HTTP routes that compare the old and the new guest version of a rollout.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use axum::{Extension, Json};
use vnode_api::differences::{CommandDifferences, Differences};
use vnode_api::project::{CallDifference, RolloutDetails};
use vnode_protocol::app::sections;
use vnode_ring::Versions;
use vnode_ring::rollout::guard::Example;

use super::access::Identity;
use super::problem::Problem;
use super::{Node, rollouts, services};

pub(super) async fn list_differences(
    State(node): Node,
    Path(service): Path<String>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<Differences>, Problem> {
    let (service, view) = (services::find(&node, &service)?, node.runtime().view());
    let rollout = rollouts::rollout_of(&view, &service)?;
    let found = node.rollouts().differences(&view, service.name(), rollout);
    let (commands, may_see) = (found.await.into_iter(), identity.may_see_rows(&service));
    let commands = commands.map(|(command, compared)| CommandDifferences {
        command,
        tally: (&compared.tally).into(),
        example: (compared.example.as_ref().filter(|_| may_see)).map(Into::into),
    });
    Ok(Json(Differences {
        rollout: rollout.id,
        commands: commands.collect(),
    }))
}

pub(super) async fn rollout_details(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<RolloutDetails>, Problem> {
    let (service, view) = (services::find(&node, &service)?, node.runtime().view());
    let (rollout, name) = (rollouts::rollout_of(&view, &service)?, service.name());
    let manager = node.rollouts();
    // Unguarded rollouts and nodes of earlier releases have only these shorter examples.
    let compared = manager.differences(&view, name, rollout).await.into_iter();
    let mut examples = BTreeMap::from_iter(compared.filter_map(|(command, compared)| {
        let one = compared.example?;
        let example = Example {
            call: format!("{command} {}", one.key),
            what: one.what,
            old: one.shadow,
            new: one.running,
        };
        Some((command, example))
    }));
    let details = manager.details(&view, name, rollout.id).await.into_iter();
    examples.extend(details.flat_map(|(_, answer)| answer.unwrap_or_default().examples));
    examples.retain(|command, _| !rollout.terms.expected.has(command));

    let mut earlier = view
        .map()
        .versions()
        .get(name)
        .and_then(Versions::before_failure);
    if earlier.is_some() {
        let failed = manager.component_bytes(&rollout.to).await;
        earlier =
            earlier.filter(|_| failed.is_ok_and(|one| sections::has(&one, sections::SETTINGS)));
    }
    let differences = examples.into_iter();
    let differences = differences.map(|(command, example)| CallDifference::of(command, example));
    Ok(Json(RolloutDetails {
        rollout: rollout.id,
        differences: differences.collect(),
        failure: manager.findings(&view, name, rollout.id).await.0.failure,
        earlier: earlier.map(Into::into),
    }))
}
