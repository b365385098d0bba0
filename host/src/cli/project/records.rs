//! The steps of a deploy that concern stored records: the new version reads them before the
//! rollout, and the host repairs their indexes after it.

use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use vnode_api::jobs::{JobFailure, RecordCheck, RecordCheckQuery};
use vnode_api::routes;
use vnode_api::text::count;
use vnode_wasm::tables::DeployNotes;

use crate::cli::client::{Client, ClientError};
use crate::cli::output::Session;
use crate::cli::progress::Meter;
use crate::cli::report::{Failure, explain};
use crate::text::{one_line, warn};

const POLL_EVERY: Duration = Duration::from_millis(100);
/// A deploy stops waiting for a repair that has finished no entity for this long.
const PATIENCE: Duration = Duration::from_secs(120);

/// Checks that a new version can read the service's records, and shows the progress. Returns `None`
/// if the service is new, or if the node's release lacks this check.
pub(super) fn check(
    session: &Session<'_>,
    client: &Client,
    version: (&str, &[u8]),
    query: &RecordCheckQuery,
) -> anyhow::Result<Option<RecordCheck>> {
    let mut meter = Meter::new(session, "checking the stored records");
    follow_check(client, version, query, |report| {
        meter.show(report.percent, &count(report.records, "record"))
    })
}

/// Checks the records for a test's deploy, and appends the findings to the component.
pub(in crate::cli) fn require_fit(
    client: &Client,
    service: &str,
    component: &mut Vec<u8>,
) -> anyhow::Result<()> {
    let check = follow_check(client, (service, component), &Default::default(), |_| ())?
        .unwrap_or_default();
    if let Some(refusal) = refusal(&check) {
        bail!(
            refusal.next("correct the code, so that it can read what the earlier version stores")
        );
    }
    if let Some(notes) = check.notes {
        DeployNotes::append(component, &notes);
    }
    Ok(())
}

fn follow_check(
    client: &Client,
    (service, component): (&str, &[u8]),
    query: &RecordCheckQuery,
    mut on_progress: impl FnMut(&RecordCheck),
) -> anyhow::Result<Option<RecordCheck>> {
    let reports = match client.open(routes::check_records(service, query, component)) {
        Err(ClientError::Refused { status: 404, .. }) => return Ok(None),
        other => BufReader::new(other?),
    };
    for line in reports.lines() {
        let line = line.context("the check of the stored records was interrupted")?;
        let report: RecordCheck = serde_json::from_str(&line)?;
        if report.finished {
            return Ok(Some(report));
        }
        on_progress(&report);
    }
    bail!("the node has stopped during the check of the stored records")
}

/// The lines that a check adds to the plan.
pub(super) fn plan_text(check: &RecordCheck) -> String {
    let mut lines = Vec::new();
    if check.records > 0 {
        let read = count(check.records, "stored record");
        lines.push(match check.unfit {
            0 => format!("the new version has read {read}, and all fit"),
            unfit => format!("the new version has read {read}, and {unfit} of them cannot be used"),
        });
    }
    lines.extend(check.examples.iter().map(describe));
    let (indexes, fields) = (check.changed_indexes.iter(), check.computed_fields.iter());
    lines.extend(indexes.map(|one| format!("the index {one} changes, and will be rebuilt")));
    lines.extend(fields.map(|one| format!("the default of {one} is computed once, and stored")));
    lines.extend(check.moved_tables.iter().map(|one| {
        format!(
            "the primary keys of {one} change; the table answers with the error INDEXING until its \
             records have moved to the new keys"
        )
    }));
    let labels = ["records"].into_iter().chain(std::iter::repeat(""));
    let lines = labels.zip(lines);
    String::from_iter(lines.map(|(label, line)| format!("{label:11}{}\n", one_line(&line))))
}

fn describe(JobFailure { key, error }: &JobFailure) -> String {
    format!("{key}: {error}")
}

/// Refuses a change of primary keys that a rollback could not take back, even with `--force`.
pub(super) fn require_way_back(check: &RecordCheck) -> Result<(), Failure> {
    if !check.cannot_move_back {
        return Ok(());
    }
    let what = format!(
        "the primary keys of {} change, and the SDK of the serving version could not move the \
         records back in a rollback",
        check.moved_tables.join(", ")
    );
    Err(Failure::refused(one_line(&what)).next(
        "nothing was changed; first deploy with the current SDK and the present keys, or use \
         `host guest upgrade`, which moves the records without a way back",
    ))
}

/// Why a deploy without `--force` stops after this check, if it does.
pub(super) fn refusal(check: &RecordCheck) -> Option<Failure> {
    if let Some(example) = check.examples.first() {
        let what = format!(
            "a stored record does not fit the new version: {}",
            describe(example)
        );
        return Some(Failure::refused(one_line(&what)).next(
            "nothing was changed; correct the code or the record, or use --force: it moves records \
             whose keys change, keeps duplicates, and leaves unreadable ones out of queries",
        ));
    }
    let what = format!(
        "the stored records cannot be checked: {}",
        check.error.as_ref()?
    );
    let next = "nothing was changed; --force goes on without the check";
    Some(Failure::refused(one_line(&what)).next(next))
}

/// Waits until the host has brought all indexes in line with the version that now serves. The
/// version is deployed whatever happens here, so a problem is only a warning.
pub(super) fn await_repair(session: &Session<'_>, client: &Client, service: &str) {
    let mut meter = Meter::new(session, "updating the indexes");
    let (mut visited, mut advanced) = (0, Instant::now());
    let why = loop {
        match client.fetch(routes::show_table_repair(service)) {
            Ok(repair) if repair.finished => {
                drop(meter);
                if let Some(first) = repair.failures.first() {
                    let (failed, first) = (entities(repair.failed), describe(first));
                    warn(&one_line(&format!(
                        "the tables of {failed} need attention; {first}"
                    )));
                }
                return;
            }
            Ok(repair) if repair.paused => break "the service's effects are paused".to_owned(),
            Ok(repair) => {
                if repair.done + repair.failed != visited {
                    (visited, advanced) = (repair.done + repair.failed, Instant::now());
                }
                meter.show(repair.percent, &entities(visited));
            }
            Err(ClientError::Refused { status: 404, .. }) => return,
            Err(error) if error.is_transient() => {}
            Err(error) => break explain(&error.into()).what,
        }
        if advanced.elapsed() > PATIENCE {
            break "no progress for a while".to_owned();
        }
        std::thread::sleep(POLL_EVERY);
    };
    drop(meter);
    warn(&format!(
        "the records and their indexes are still being updated ({why}); `host status` shows the \
         progress"
    ));
}

fn entities(number: u64) -> String {
    format!(
        "{number} {}",
        if number == 1 { "entity" } else { "entities" }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_record_and_keeps_its_text_on_one_line() {
        let check = RecordCheck {
            records: 10,
            unfit: 1,
            examples: vec![JobFailure {
                key: "list:\u{1b}[2Jann".into(),
                error: "record 7 of todos: it cannot be read".into(),
            }],
            ..RecordCheck::default()
        };
        let refusal = explain(&refusal(&check).unwrap().into()).what;
        for text in [plan_text(&check), refusal] {
            assert!(
                text.contains("ann: record 7 of todos") && !text.contains('\u{1b}'),
                "{text}"
            );
        }
        assert!(super::refusal(&RecordCheck::default()).is_none());
        assert_eq!(plan_text(&RecordCheck::default()), "");
    }
}
