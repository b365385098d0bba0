//! The route with which a backup follows the changes of a service that it is copying.

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use vnode_api::backup::{ChangesQuery, ChangesStep};
use vnode_backup::format::Page;
use vnode_cluster::features::FeatureLevel;
use vnode_handoff::survey::survey;
use vnode_rollout::deploy::DeployError;
use vnode_runtime::backup::changes::Tracking;
use vnode_runtime::backup::read::{ReadError, Walk};
use vnode_store::Batch;

use super::{hosted, invalid, read_failed, unavailable};
use crate::http::Node;
use crate::http::deploys::refused;
use crate::http::problem::Problem;

pub(in crate::http) async fn follow_changes(
    State(node): Node,
    Path(name): Path<String>,
    Query(ChangesQuery { reader, step }): Query<ChangesQuery>,
    position: Result<Bytes, BytesRejection>,
) -> Result<Vec<u8>, Problem> {
    let service = hosted(&node, &name)?;
    if node.runtime().cluster.feature_level() < FeatureLevel::V3 {
        return Err(refused(DeployError::OldMembers));
    }
    let survey = match step != ChangesStep::End && !service.is_strong() {
        true => Some(survey(node.handoff()).await.map_err(unavailable)?),
        false => None,
    };
    let walk = Walk {
        runtime: node.runtime(),
        service: &service,
        reader: Some(reader),
        survey: survey.as_ref(),
    };
    let tracking = position.ok().and_then(|bytes| Tracking::from_bytes(&bytes));
    let mut corrections = Batch::new();
    let tracking = match (step, tracking) {
        (ChangesStep::Begin, _) => Tracking::begin(&walk).await.map_err(read_failed)?,
        (_, None) => return Err(invalid("the request body is not a valid position")),
        (ChangesStep::Next, Some(mut tracking)) => {
            // A step cannot be repeated, because some ranges may already have handed out changes.
            let read = tracking.next(&walk).await;
            corrections = read.map_err(|_| read_failed(ReadError::Interrupted))?;
            tracking
        }
        (ChangesStep::End, Some(tracking)) => {
            tracking.end(&walk).await;
            tracking
        }
    };
    let page = Page {
        next: &tracking.to_bytes(),
        corrections: corrections.as_bytes(),
        rows: &[],
    };
    Ok(page.encode())
}
