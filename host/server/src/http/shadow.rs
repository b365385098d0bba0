//! HTTP routes that start and stop a shadow run and report its results. A shadow run is local to
//! one node.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use vnode::comparison::{Seen, Standing};
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_api::shadow::{
    self as api, ComparedCommand, PeakMemory, ShadowQuery, ShadowReport, ShadowState, ShadowVnode,
    SkippedCommand, Timing, Timings,
};
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::rollout::times::Times;
use vnode_ring::{PartitionId, Stage, Versions, View};
use vnode_rollout::shadows::ShadowRun;

use super::access::Identity;
use super::monitoring::milliseconds;
use super::problem::{OrHint, Problem};
use super::rollouts::{load, served};
use super::{Node, services};
use crate::shared::Shared;

/// Default number of partitions to shadow.
const DEFAULT_PARTITIONS: usize = 4;
/// Default duration of a shadow run.
const DEFAULT_DURATION: Duration = Duration::from_secs(30);
/// Maximum duration of a shadow run; every shadowed call delays client commands.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) async fn start_shadow(
    State(node): Node,
    Path(service): Path<String>,
    Extension(identity): Extension<Identity>,
    query: Result<Query<ShadowQuery>, QueryRejection>,
    body: Result<Bytes, BytesRejection>,
) -> Result<(StatusCode, Json<ShadowReport>), Problem> {
    let Query(query) = query.or_hint(
        "the valid query parameters are partitions=LIST (such as 3,7) or share=PERCENT, \
                   and for_ms=N",
    )?;
    let body = super::deploys::component(body)?;
    let service = services::find(&node, &service)?;
    let guest = load(&node, &identity, &service, body).await?;
    let view = node.runtime().view();
    refuse_during_rollout(&view, &service)?;
    let running = served(&view, &service)?;
    let (reads, written) = (
        guest.descriptor().schema_reads_from,
        running.guest.descriptor().schema_writes,
    );
    if reads > written {
        let detail = format!(
            "version {} reads only schema {reads} and newer, but stored values have schema \
             {written}",
            guest.descriptor().version
        );
        return Err(Problem::conflict(detail).hint(
            "use a guest version that can read the stored schema; an upgrade to the given version \
             would be refused for the same reason",
        ));
    }
    let within = query.for_ms.map_or(DEFAULT_DURATION, Duration::from_millis);
    if within.is_zero() || within > DURATION_MAX {
        let detail = "for_ms: must be greater than 0 and at most one day";
        return Err(Problem::invalid(detail));
    }
    let partitions = chosen(&view, &query)?;
    let tried = service.beside(guest);
    let begun = node
        .rollouts()
        .begin_shadow(&service, running, tried, partitions, within);
    begun.map_err(|other| {
        let detail = format!("version {} is already running as a shadow", other.version());
        Problem::conflict(detail).hint(
            "stop the current shadow run with `host guest shadow --stop`, or with DELETE on this \
             route",
        )
    })?;
    Ok((StatusCode::ACCEPTED, Json(current_report(&node, &service)?)))
}

pub(super) async fn shadow_report(
    State(node): Node,
    Path(service): Path<String>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<ShadowReport>, Problem> {
    let service = services::find(&node, &service)?;
    let mut report = current_report(&node, &service)?;
    if !identity.may_see_rows(&service) {
        report.examples.clear();
    }
    Ok(Json(report))
}

pub(super) async fn stop_shadow(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<ShadowReport>, Problem> {
    let service = services::find(&node, &service)?;
    node.rollouts().end_shadow(&service);
    Ok(Json(current_report(&node, &service)?))
}

/// Refuses to start a shadow run during a rollout, because the rollout's canary vnodes already run
/// the old version alongside the new one.
fn refuse_during_rollout(view: &View, service: &Service) -> Result<(), Problem> {
    let versions = view.map().versions().get(service.name());
    match versions.and_then(Versions::under_way) {
        Some(rollout) if rollout.stage != Stage::Done => {
            let detail = format!(
                "a rollout to version {} is under way ({})",
                rollout.to.version, rollout.stage
            );
            Err(Problem::conflict(detail).hint(
                "the rollout already compares both versions on its canaries; `host guest show` \
                 shows the results",
            ))
        }
        _ => Ok(()),
    }
}

/// Selects the partitions of this node that the query asks to shadow.
fn chosen(view: &View, query: &ShadowQuery) -> Result<BTreeSet<PartitionId>, Problem> {
    let unfit = |detail: String| {
        Problem::invalid(detail)
            .hint("send the request to the partition's owner; `host ring` lists the owners")
    };
    let owned: Vec<PartitionId> = view.ring().partitions_of(view.me()).collect();
    let count = match (&query.partitions, query.share) {
        (Some(_), Some(_)) => {
            return Err(unfit(
                "specify either `partitions` or `share`, not both".into(),
            ));
        }
        (Some(listed), None) => {
            let size = view.ring().size();
            let mut chosen = BTreeSet::new();
            for word in listed.split(',') {
                let number = word.trim().parse().ok();
                let Some(partition) = number.and_then(|number| size.partition(number).ok()) else {
                    return Err(unfit(format!("partitions: there is no partition {word:?}")));
                };
                if !owned.contains(&partition) {
                    let owner = view.ring().owner(partition);
                    return Err(unfit(format!("partition {partition} is owned by {owner}")));
                }
                chosen.insert(partition);
            }
            return Ok(chosen);
        }
        (None, Some(percent @ 1..=100)) => (owned.len() * usize::from(percent) / 100).max(1),
        (None, Some(_)) => return Err(unfit("share: 1 to 100 percent".into())),
        (None, None) => DEFAULT_PARTITIONS,
    };
    if owned.is_empty() {
        return Err(unfit("this node owns no partition".into()));
    }
    let count = count.min(owned.len());
    let spread = (0..count).filter_map(|nth| owned.get(nth * owned.len() / count));
    Ok(spread.copied().collect())
}

fn current_report(node: &Shared, service: &Service) -> Result<ShadowReport, Problem> {
    let asked = node.rollouts().shadow(service).ok_or_else(|| {
        let detail = format!(
            "no shadow version of {} has been run on this node",
            service.name()
        );
        Problem::not_found(detail).hint("start a shadow run with `host guest shadow FILE`")
    })?;
    Ok(body(node, service, &asked))
}

fn body(node: &Shared, service: &Service, asked: &ShadowRun) -> ShadowReport {
    let comparison = &asked.comparison;
    let seen = comparison.seen();
    let ended = asked.ended.as_ref();
    let ran = ended.map_or_else(|| comparison.since.elapsed(), |(ran, _)| *ran);
    let examples = seen.commands.values().flat_map(|command| &command.examples);
    ShadowReport {
        service: service.name().to_owned(),
        node: node.name.to_string(),
        state: match asked.is_open() {
            true => ShadowState::Running,
            false => ShadowState::Ended,
        },
        why: ended.map(|(_, why)| why.clone()),
        running: version(&asked.running),
        shadow: version(&comparison.edition),
        partitions: asked.partitions.iter().map(|id| id.number()).collect(),
        for_milliseconds: milliseconds(asked.within),
        ran_milliseconds: milliseconds(ran),
        total: (&seen.total()).into(),
        commands: commands(&seen),
        not_compared: not_compared(asked, service),
        examples: examples.map(Into::into).collect(),
        memory_bytes: PeakMemory {
            running: seen.running_memory_bytes as u64,
            shadow: seen.shadow_memory_bytes as u64,
        },
        vnodes: vnodes(&seen),
    }
}

fn version(guest_version: &GuestVersion) -> api::GuestVersion {
    api::GuestVersion {
        version: guest_version.version().to_string(),
        digest: guest_version.digest().to_string(),
    }
}

fn commands(seen: &Seen) -> Vec<ComparedCommand> {
    let commands = seen.commands.iter().map(|(name, command)| ComparedCommand {
        tally: (&command.compared.tally).into(),
        command: name.clone(),
        microseconds: Timings {
            running: timing(&command.compared.running),
            shadow: timing(&command.compared.shadow),
        },
    });
    commands.collect()
}

fn timing(times: &Times) -> Timing {
    let us = |time: Duration| time.as_nanos() as f64 / 1e3;
    Timing {
        mean: times.mean().map(us),
        p50: times.within(50).map(us),
        p99: times.within(99).map(us),
    }
}

/// Lists the commands that a shadow run does not compare: coverage commands, commands that only one
/// version has, and commands that the versions declare differently.
fn not_compared(asked: &ShadowRun, service: &Service) -> Vec<SkippedCommand> {
    let (running, tried) = (&asked.running, &asked.comparison.edition);
    let mut left_out = Vec::new();
    for (number, known) in (0..).zip(service.commands()) {
        let why = match (running.command(number), tried.command(number)) {
            (Some(own), Some(_)) if own.covers() => {
                "coverage commands, which run on the whole ring, are not compared"
            }
            (Some(own), Some(others)) if own.behaves_like(others) => continue,
            (Some(_), Some(_)) => "the two versions declare the command differently",
            (Some(_), None) => "the new version does not have the command",
            (None, _) => continue,
        };
        left_out.push(SkippedCommand {
            command: known.name,
            why: why.into(),
        });
    }
    let has = |spec: &&CommandSpec| running.guest.descriptor().command(&spec.name).is_none();
    for spec in tried.guest.descriptor().commands.iter().filter(has) {
        let why = "only the new version has the command";
        left_out.push(SkippedCommand {
            command: spec.name.clone(),
            why: why.into(),
        });
    }
    left_out
}

fn vnodes(seen: &Seen) -> Vec<ShadowVnode> {
    let vnodes = seen.vnodes.iter().map(|(partition, standing)| {
        let (state, why) = match standing {
            Standing::Runs => (ShadowState::Running, None),
            Standing::Ended(why) => (ShadowState::Ended, why.clone()),
            Standing::GivenUp(why) => (ShadowState::GivenUp, Some(why.clone())),
        };
        ShadowVnode {
            partition: partition.number(),
            state,
            why,
        }
    });
    vnodes.collect()
}
