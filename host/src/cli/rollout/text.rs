//! Formats the plan of a rollout, its progress, and the differences that it has found.

use std::time::Duration;

use vnode_api::project::CallDifference;
use vnode_api::rollout::{
    Gate, GateState, GuardState, Release, Rollout, RolloutPlan, RolloutState,
};
use vnode_api::shadow::DifferenceKind;
use vnode_api::text::count;

use crate::cli::output::Session;
use crate::text::{entry, one_line};

/// How a planned rollout treats differences between the versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Style {
    /// They roll it back until the guard is lifted.
    Strict,
    /// They count only until the rollout is done.
    Settling,
    /// They are expected, because it returns to an earlier version.
    Returning,
}

/// Who reads about a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Reader {
    /// The author of a project, who need not know how the cluster divides its data.
    Author,
    /// An operator, who can pause and advance the stages.
    Operator,
}

/// Names a version. Its digest tells builds with the same name apart.
pub(in crate::cli) fn label(release: &Release) -> String {
    format!("{} ({:.12})", release.version, release.digest)
}

/// Formats each difference as a call and a short diff.
pub(in crate::cli) fn differences_text(session: &Session<'_>, all: &[CallDifference]) -> String {
    let texts = all.iter().map(|one| {
        let what = match one.what {
            DifferenceKind::Reply => "its reply",
            _ => "what it writes or sends",
        };
        format!(
            "{} differs in {what}\n  call   {}\n  {}  {}\n  {}  {}\n",
            session.strong(&one_line(&one.command)),
            one_line(&one.call),
            session.bad("- old"),
            one_line(&one.old),
            session.good("+ new"),
            one_line(&one.new),
        )
    });
    texts.collect()
}

/// Whether the current stage has too little traffic to evaluate the new version.
pub(super) fn is_idle(rollout: &Rollout) -> bool {
    rollout
        .gate
        .as_ref()
        .is_some_and(|gate| gate.state == GateState::TooLittleTraffic)
}

/// Like [`progress`], without partitions, stages and the nodes that are still switching.
pub(super) fn brief_progress(rollout: &Rollout) -> String {
    let percent = rollout.moved.saturating_mul(100);
    let percent = percent.div_ceil(rollout.partitions.max(1).into());
    let mut notes = vec![match rollout.state {
        RolloutState::RolledBack => "rolled back".to_owned(),
        _ => format!("the new version runs on {percent}% of the data"),
    }];
    if !rollout.unreachable.is_empty() {
        notes.push(format!("cannot reach {}", rollout.unreachable.join(", ")));
    }
    notes.extend(rollout.paused.iter().map(|why| format!("paused: {why}")));
    format!("{:<10} {}", "rollout", entry(&notes.join("; ")))
}

/// Formats the progress line, which changes only when the rollout's state does.
pub(super) fn progress(rollout: &Rollout) -> String {
    let Rollout {
        service,
        stage,
        moved,
        partitions,
        ..
    } = rollout;
    let [from, to] = [&rollout.from, &rollout.to].map(|release| {
        match rollout.from.version == rollout.to.version {
            true => label(release),
            false => release.version.clone(),
        }
    });
    let head = format!("{service} {from} -> {to}   {stage}   {moved}/{partitions} partitions");
    let mut notes = Vec::new();
    if !rollout.waits_for.is_empty() {
        notes.push(format!("waits for {}", rollout.waits_for.join(", ")));
    }
    if !rollout.unreachable.is_empty() {
        notes.push(format!("without {}", rollout.unreachable.join(", ")));
    }
    if rollout.guard == GuardState::On
        && matches!(
            rollout.state,
            RolloutState::Running | RolloutState::Paused | RolloutState::Done
        )
    {
        notes.push("guarded".to_owned());
    }
    if let Some(why) = &rollout.paused {
        notes.push(format!("paused: {why}"));
    }
    if is_idle(rollout) {
        notes.push(GateState::TooLittleTraffic.to_string());
    }
    if let Some(why) = &rollout.why {
        notes.push(why.clone());
    }
    match notes.is_empty() {
        true => head,
        false => format!("{head}   {}", entry(&notes.join("; "))),
    }
}

/// Formats the rollout section that `host guest show` prints.
pub(in crate::cli) fn rollout_text(rollout: &Rollout) -> String {
    let mut text = format!("rollout    {}   {}\n", progress(rollout), rollout.state);
    if let Some(gate) = &rollout.gate {
        text.push_str(&format!("gate       {}\n", gate_text(rollout, gate)));
    }
    text
}

/// Formats a gate's verdict, and the counts behind it. Commands are counted only during the stages,
/// and results only while they are compared.
fn gate_text(rollout: &Rollout, gate: &Gate) -> String {
    let mut parts = vec![format!("{}: {}", gate.state, entry(&gate.text))];
    let is_counting = matches!(rollout.state, RolloutState::Running | RolloutState::Paused);
    if is_counting || gate.new.commands > 0 || gate.old.commands > 0 {
        let [watched, soak] = [
            Duration::from_secs(gate.watched_milliseconds / 1000),
            Duration::from_millis(rollout.soak_milliseconds),
        ]
        .map(humantime::format_duration);
        parts.push(format!("{watched} of {soak}"));
        parts.extend([("new", &gate.new), ("old", &gate.old)].map(|(side, one)| {
            let (commands, errors, traps) = (one.commands, one.errors, one.traps);
            format!("{side}: {commands} commands, {errors} errors, {traps} traps")
        }));
    }
    if let compared @ 1.. = gate.compared.compared {
        let differ = gate.compared.differ;
        parts.push(format!("{differ} of {compared} results differ"));
    }
    parts.join("   ")
}

pub(in crate::cli) fn plan_text(
    session: &Session<'_>,
    plan: &RolloutPlan,
    style: Style,
    reader: Reader,
) -> String {
    let short = |released: &Release| released.digest.chars().take(12).collect::<String>();
    let title = format!(
        "{} {} -> {}",
        plan.service, plan.from.version, plan.to.version
    );
    let mut text = format!(
        "{}   sha256 {} -> {}\n",
        session.strong(&title),
        short(&plan.from),
        short(&plan.to)
    );
    let mut list = |label: &str, items: &[String]| {
        if !items.is_empty() {
            text.push_str(&format!("{label:<10} {}\n", items.join(", ")));
        }
    };
    list("added", &plan.changes.added);
    list("removed", &plan.changes.removed);
    for one in &plan.changes.changed {
        list(
            "changed",
            &[format!("{} ({})", one.command, one.what.join(", "))],
        );
    }
    let (old, new) = (plan.from.schema_writes, plan.to.schema_writes);
    if old != new {
        let how = match (plan.migrates, plan.way_back) {
            (true, true) => {
                "values are migrated when they are read; they are stored in the new schema after \
                 `guest finalize`"
            }
            (true, false) => {
                "values are migrated when they are read; the new version stores values in the new \
                 schema immediately"
            }
            (false, _) => "stored values keep the old schema until they are next written",
        };
        list("schema", &[format!("{old} -> {new}   {how}")]);
    }
    if style != Style::Returning {
        text.push_str(&stages_text(plan, style, reader));
    }
    for warning in &plan.warnings {
        text.push_str(&format!("note       {warning}\n"));
    }
    for reason in &plan.changes.needs_force {
        text.push_str(&format!("{}   {reason}\n", session.bad("--force ")));
    }
    text
}

/// Formats how a rollout proceeds.
fn stages_text(plan: &RolloutPlan, style: Style, reader: Reader) -> String {
    let stages = plan.stages.iter();
    let stages = stages.map(|one| format!("{}: {}", one.stage, count(one.partitions, "partition")));
    let canaries = plan.canaries.iter().map(u16::to_string);
    let soak = humantime::format_duration(Duration::from_millis(plan.soak_milliseconds));
    let (otherwise, guard) = match (plan.guarded, style) {
        (true, Style::Settling) => (
            "in total if the service is idle",
            "until the deploy ends, the old version answers, and a difference needs your consent",
        ),
        (true, _) => (
            "twice that with little traffic",
            "both versions run every command, and must agree in all but declared changes",
        ),
        (false, _) => ("twice that with little traffic", ""),
    };
    let back = match plan.way_back {
        true => "possible at any time before the rollout is finalized",
        false => "none: the old version cannot read the values that the new version writes",
    };
    let lines = [
        ("stages", Vec::from_iter(stages).join(", ")),
        ("canaries", Vec::from_iter(canaries).join(", ")),
        match reader {
            Reader::Operator => ("soak", format!("{soak} per stage, or {otherwise}")),
            Reader::Author => {
                let steps = count(plan.stages.len(), "step");
                ("watch", format!("{steps}, for {soak} each, or {otherwise}"))
            }
        },
        ("rollback", back.into()),
        ("guard", guard.into()),
    ];
    let is_shown = |label: &str| match label {
        "stages" | "canaries" => reader == Reader::Operator,
        "rollback" => reader == Reader::Operator || !plan.way_back,
        _ => true,
    };
    let lines = lines
        .iter()
        .filter(|(label, text)| is_shown(label) && !text.is_empty());
    String::from_iter(lines.map(|(label, text)| format!("{label:<10} {text}\n")))
}
