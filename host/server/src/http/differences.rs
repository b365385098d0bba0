//! The HTTP route that compares the old and the new guest version of a rollout.

use axum::Json;
use axum::extract::{Path, State};
use vnode_api::differences::{CommandDifferences, Differences};

use super::problem::Problem;
use super::{Node, rollouts, services};

pub(super) async fn list_differences(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<Differences>, Problem> {
    let (service, view) = (services::find(&node, &service)?, node.runtime().view());
    let rollout = rollouts::rollout_of(&view, &service)?;
    let found = node.rollouts().differences(&view, service.name(), rollout);
    let commands = found.await.into_iter();
    let commands = commands.map(|(command, compared)| CommandDifferences {
        command,
        tally: (&compared.tally).into(),
        example: compared.example.as_ref().map(Into::into),
    });
    Ok(Json(Differences {
        rollout: rollout.id,
        commands: commands.collect(),
    }))
}
