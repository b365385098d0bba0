//! Converts rollouts and guest versions to the API's response types.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use vnode::service::Service;
use vnode_api::command::Binary;
use vnode_api::rollout::{self as api, GuardState, Key, PlannedStage, RolloutPlan, RolloutState};
use vnode_api::service;
use vnode_api::text::count_is;
use vnode_protocol::app::evolution::{Change, Evolution};
use vnode_protocol::descriptor::changes::{Changed, Changes};
use vnode_ring::rollout::shadow::Expected;
use vnode_ring::service::Guarding;
use vnode_ring::{Order, Release, Rollout, RolloutOptions, Stage, Versions, View};
use vnode_rollout::driver::{Gate, nodes};
use vnode_rollout::undo::Writes;

use crate::http::cluster::names;

/// Adds the changed tables, types and routes to `changes`. Returns a line for each harmful one.
pub(super) fn add_evolution(changes: &mut Changes, evolution: Evolution) -> Vec<String> {
    let mut harms = Vec::new();
    for Change {
        subject,
        what,
        harm,
    } in evolution.changes
    {
        harms.extend(harm.map(|harm| format!("{subject}: {what}; {harm}")));
        match changes
            .changed
            .iter_mut()
            .find(|one| one.command == subject)
        {
            Some(changed) => changed.what.push(what),
            None => changes.changed.push(Changed {
                command: subject,
                what: vec![what],
            }),
        }
    }
    harms
}

/// Builds the plan that describes what a rollout would do.
pub(super) fn plan(
    view: &View,
    service: &Service,
    (from, to): (&Release, &Release),
    terms: RolloutOptions,
    changes: Changes,
    migrates: bool,
) -> RolloutPlan {
    let soak_ms = terms.soak_ms;
    let preview = Rollout::preview((from.clone(), to.clone()), terms, view.ring());
    let stages: Vec<PlannedStage> = preview
        .stages_left()
        .into_iter()
        .filter(|stage| *stage != Stage::Done)
        .map(|stage| PlannedStage {
            stage: stage.to_string(),
            partitions: preview.moved_in(stage),
        })
        .collect();
    let mut warnings = Vec::new();
    let moving = view.map().transfers().len();
    if moving > 0 {
        warnings.push(format!(
            "{} being transferred to other owners",
            count_is(moving, "partition")
        ));
    }
    if from.digest == to.digest {
        warnings.push("this version is already running: there is nothing to roll out".into());
    }
    let (_, unreachable) = nodes(view, service.name(), &preview);
    for node in unreachable {
        warnings.push(format!(
            "{node} cannot be reached; it will get the new version when it is reachable again"
        ));
    }
    RolloutPlan {
        service: service.name().to_owned(),
        from: from.into(),
        to: to.into(),
        changes: changes.into(),
        way_back: to.leads_back_to(from),
        canaries: canaries(preview.order()),
        stages,
        soak_milliseconds: soak_ms,
        warnings,
        migrates,
        guarded: false,
    }
}

/// The warnings about an earlier rollout that an upgrade would finalize.
pub(super) fn finalizing(view: &View, service: &Service) -> Vec<String> {
    let versions = view.map().versions().get(service.name());
    let before = versions.and_then(Versions::under_way);
    let Some(before) = before.filter(|one| one.stage == Stage::Done) else {
        return Vec::new();
    };
    let name = |one: &Release| format!("{} ({:.12})", one.version, one.digest);
    let (from, to) = (name(&before.from), name(&before.to));
    let way_back = match before.changes_schema() {
        true => format!("you cannot roll back to {from} afterwards, even if this rollout fails"),
        false => format!("afterwards only `host guest rollback --to` returns to {from}"),
    };
    let mut warnings = vec![format!(
        "this also finalizes the earlier rollout from {from} to {to}; {way_back}"
    )];
    if view.map().guarding(service.name()) == Guarding::On {
        warnings.push(format!(
            "version {to} is still guarded (checked against the previous version), and starting a \
             new rollout ends those checks; if in doubt, roll {to} back first"
        ));
    }
    warnings
}

fn canaries(order: &Order) -> Vec<u16> {
    let canaries = order.partitions.iter().take(order.canaries.into());
    canaries.map(|partition| partition.number()).collect()
}

/// Builds the progress report of a rollout.
pub(super) fn progress(
    view: &View,
    service: &Service,
    rollout: &Rollout,
    gate: Option<Gate>,
) -> api::Rollout {
    let (waits_for, unreachable) = nodes(view, service.name(), rollout);
    let state = match rollout.stage {
        Stage::RolledBack if !waits_for.is_empty() => RolloutState::RollingBack,
        Stage::RolledBack => RolloutState::RolledBack,
        Stage::Finalized => RolloutState::Finalized,
        _ if rollout.paused.is_some() => RolloutState::Paused,
        Stage::Done => RolloutState::Done,
        _ => RolloutState::Running,
    };
    let gate = gate.filter(|gate| gate.rollout == rollout.id && !rollout.stage.is_over());
    api::Rollout {
        service: service.name().to_owned(),
        id: rollout.id,
        epoch: view.map().epoch(),
        from: (&rollout.from).into(),
        to: (&rollout.to).into(),
        state,
        stage: rollout.stage.to_string(),
        step: rollout.step,
        moved: rollout.moved().len(),
        partitions: view.ring().size().get(),
        canaries: canaries(rollout.order()),
        waits_for,
        unreachable: names(&unreachable),
        paused: rollout.paused.clone(),
        why: rollout.why.clone(),
        gate: gate.map(|gate| api::Gate {
            state: gate.state.into(),
            text: gate.text,
            watched_milliseconds: gate.watched_ms,
            new: (&gate.new).into(),
            old: (&gate.old).into(),
            compared: (&gate.compared).into(),
        }),
        soak_milliseconds: rollout.terms.soak_ms,
        all_at_once: rollout.terms.all_at_once,
        forced: rollout.terms.forced,
        guard: match view.map().guarding(service.name()) {
            Guarding::Off => GuardState::Off,
            Guarding::On => GuardState::On,
            Guarding::Lifted => GuardState::Lifted,
        },
        writes: None,
        expected_divergence: match &rollout.terms.expected {
            Expected::Nothing => Vec::new(),
            Expected::Anything => vec!["*".into()],
            Expected::Of(commands) => commands.iter().cloned().collect(),
        },
    }
}

/// Converts the list of keys that a guest version wrote into its API representation.
pub(in crate::http) fn writes(writes: Writes) -> api::Writes {
    let mut all = api::Writes {
        gaps: writes.gaps,
        ..api::Writes::default()
    };
    for (key, restored) in writes.keys {
        let key = String::from_utf8(key).map_or_else(
            |other| {
                Key::Binary(Binary {
                    base64: STANDARD.encode(other.as_bytes()),
                })
            },
            Key::Text,
        );
        match restored {
            true => all.restored.push(key),
            false => all.kept.push(key),
        }
    }
    all
}

/// Describes the guest versions of a service; `None` until the cluster map records them.
pub(in crate::http) fn versions(view: &View, service: &Service) -> Option<service::Versions> {
    let versions = view.map().versions().get(service.name())?;
    let mut running: BTreeMap<String, usize> = BTreeMap::new();
    let mut partitions = Vec::new();
    let at_hand = versions.at_hand();
    for partition in view.ring().size().partitions() {
        let release = versions.assigned(partition);
        let alike = at_hand.iter().filter(|one| one.version == release.version);
        // Two guests may declare the same version; add the digest to distinguish them.
        let name = match alike.count() {
            1 => release.version.clone(),
            _ => format!("{} {:.12}", release.version, release.digest),
        };
        *running.entry(name.clone()).or_default() += 1;
        partitions.push(name);
    }
    Some(service::Versions {
        current: versions.current().into(),
        past: versions.past().iter().map(Into::into).collect(),
        running,
        partitions,
        rollout: versions
            .rollout()
            .map(|rollout| progress(view, service, rollout, None)),
    })
}
