//! `host export`: prints the keys of a service as JSON Lines.

use std::io::{BufWriter, Write};
use std::ops::ControlFlow;
use std::time::SystemTime;

use vnode_api::backup::{Catalog, CatalogEntry, ReadQuery};
use vnode_backup::format::{Page, decode_rows};
use vnode_backup::lines::{self, Header};
use vnode_ring::Object;

use super::backup::remote::Remote;
use super::output::Session;
use super::report::{Exit, Failure};
use crate::text::{self, warn};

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
    let mut out = BufWriter::new(&mut *session.out);
    writeln!(out, "{}", serde_json::to_string(&header(&catalog, entry))?)?;
    for_each_line(&remote, entry, |line| {
        writeln!(out, "{}", text::escape(&line))?;
        Ok(ControlFlow::Continue(()))
    })?;
    writeln!(out, "{}", lines::END)?;
    out.flush()?;
    Ok(Exit::Ok)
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
        let now_ms = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
        let page = Page::decode(&answer)?;
        for change in decode_rows(page.rows)? {
            let object = change
                .object
                .map(Object::decode)
                .transpose()?
                .unwrap_or_default();
            let line = lines::encode_row(change.row.key, &object, now_ms, entry.keeps_siblings);
            if let Some(line) = line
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
