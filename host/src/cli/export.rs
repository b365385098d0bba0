//! `host export`: prints the keys of a service as JSON Lines.

use std::collections::BTreeMap;
use std::io::{BufWriter, Read, Seek, Write};
use std::ops::ControlFlow;
use std::time::SystemTime;

use anyhow::Context;
use vnode_api::backup::{Catalog, CatalogEntry, ReadQuery};
use vnode_api::files::FilesQuery;
use vnode_api::routes;
use vnode_backup::format::{Page, decode_rows};
use vnode_backup::lines::{self, Header};
use vnode_ring::Object;
use vnode_ring::service::Mode;
use vnode_store::Change;

use super::backup::remote::Remote;
use super::output::Session;
use super::report::{Exit, Failure};
use super::snapshot;
use crate::text::{self, warn};

const NO_SPOOL: &str = "cannot keep the rows in a temporary file\n  next: set TMPDIR to a \
                        directory with room for them";

pub(super) fn run(session: &mut Session<'_>, name: &str) -> anyhow::Result<Exit> {
    let remote = Remote::new(session)?;
    let catalog = remote.fetch_catalog()?;
    let entry = find(&catalog, name)?;
    if let Some(shortfall) = &entry.shortfall {
        warn(&format!(
            "the export may be missing acknowledged writes: {shortfall}"
        ));
    }
    if let Some(pending) = super::effects::pending(&session.client()?, name) {
        warn(&format!(
            "the export omits the service's pending effects ({pending}); use `host backup create` \
             to include them"
        ));
    }
    let files = session
        .client()?
        .fetch(routes::list_files(name, &FilesQuery::default()));
    if files.is_ok_and(|page| !page.files.is_empty() || page.next.is_some()) {
        warn("the export omits the service's files; use `host backup create` to include them");
    }
    let mut out = BufWriter::new(&mut *session.out);
    writeln!(out, "{}", serde_json::to_string(&header(&catalog, entry))?)?;
    let mut print = |line: String| anyhow::Ok(writeln!(out, "{}", text::escape(&line))?);
    let may_transact = entry.definition.settings.mode == Mode::Strong
        && !entry.definition.is_removed
        && remote.feature_level_is_at_least(4)?;
    match may_transact {
        true => snapshot::until_whole(|| print_snapshot(&remote, entry, &mut print))?,
        false => for_each_line(&remote, entry, |line| {
            print(line).map(ControlFlow::Continue)
        })?,
    }
    writeln!(out, "{}", lines::END)?;
    out.flush()?;
    Ok(Exit::Ok)
}

/// Prints the lines of a snapshot. Any row may still be corrected, so all wait in a file first.
fn print_snapshot(
    remote: &Remote,
    entry: &CatalogEntry,
    mut print: impl FnMut(String) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut spool, mut sizes) = (tempfile::tempfile().context(NO_SPOOL)?, Vec::new());
    // The page and the position of each corrected key's last row.
    let mut corrected = BTreeMap::new();
    snapshot::read(remote, &entry.definition.name, |page| {
        if page.corrects {
            for (at, change) in decode_rows(&page.rows)?.iter().enumerate() {
                corrected.insert(change.row.key.to_vec(), (sizes.len(), at));
            }
        }
        sizes.push(page.rows.len());
        spool.write_all(&page.rows).context(NO_SPOOL)
    })?;
    spool.rewind()?;
    let now_ms = now_ms()?;
    for (page, size) in sizes.into_iter().enumerate() {
        let mut rows = vec![0; size];
        spool.read_exact(&mut rows)?;
        for (at, change) in decode_rows(&rows)?.iter().enumerate() {
            if corrected
                .get(change.row.key)
                .is_none_or(|last| *last == (page, at))
                && let Some(line) = line_of(entry, change, now_ms)?
            {
                print(line)?;
            }
        }
    }
    Ok(())
}

fn now_ms() -> anyhow::Result<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?)
}

fn line_of(
    entry: &CatalogEntry,
    change: &Change<'_>,
    now_ms: u64,
) -> anyhow::Result<Option<String>> {
    let object = change
        .object
        .map(Object::decode)
        .transpose()?
        .unwrap_or_default();
    Ok(lines::encode_row(
        change.row.key,
        &object,
        now_ms,
        entry.keeps_siblings,
    ))
}

/// Finds a service in the catalog. Fails if a restore of the service has not finished.
pub(super) fn find<'a>(catalog: &'a Catalog, name: &str) -> Result<&'a CatalogEntry, Failure> {
    let mut all = catalog.services.iter();
    match all.find(|entry| entry.definition.name.eq_ignore_ascii_case(name)) {
        Some(entry) if entry.is_restoring => Err(Failure::refused(format!(
            "the restore of {name} has not finished"
        ))
        .next("run `host backup restore` again")),
        Some(entry) => Ok(entry),
        None => Err(Failure::new(format!("there is no service {name:.64?}"))
            .next("`host service list` shows the services, and `host service deploy` adds one")),
    }
}

pub(super) fn header(catalog: &Catalog, entry: &CatalogEntry) -> Header {
    // The private rows of a restored copy fit only services that hash as its origin does.
    let origin = entry.definition.settings.origin();
    Header {
        vnode_export: lines::VERSION,
        service: origin.unwrap_or(&entry.definition.name).into(),
        hash: entry.definition.settings.placement.hash(catalog.hash),
    }
}

/// Calls `visit` with the JSON line of each key of a service, until `visit` returns `Break`.
pub(super) fn for_each_line(
    remote: &Remote,
    entry: &CatalogEntry,
    mut visit: impl FnMut(String) -> anyhow::Result<ControlFlow<()>>,
) -> anyhow::Result<()> {
    let mut position = Vec::new();
    loop {
        let answer = remote.page(&entry.definition.name, &ReadQuery::default(), &position)?;
        let now_ms = now_ms()?;
        let page = Page::decode(&answer)?;
        for change in decode_rows(page.rows)? {
            if let Some(line) = line_of(entry, &change, now_ms)?
                && visit(line)?.is_break()
            {
                return Ok(());
            }
        }
        if page.next.is_empty() {
            return Ok(());
        }
        position = page.next.to_vec();
    }
}
