//! `host import FILE`: writes the rows of an export into a service. Both the CLI and the node
//! validate the whole file first, so that an invalid line is found before anything is written.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context, bail};
use vnode_api::backup::{CatalogEntry, ImportQuery};
use vnode_api::routes;
use vnode_api::text::count;
use vnode_api::web::Secrets;
use vnode_backup::lines::{Header, Line, decode_line};
use vnode_ring::map::web::TOKEN_KEY;
use vnode_ring::{
    Actor, Dot, FIRST_SCHEMA, Hlc, ObjectRef, VersionRef, encode_successor, is_private,
};
use vnode_store::{Batch, KEY_BYTES_MAX, OBJECT_BYTES_MAX, RowKey};

use super::tables::Tables;
use crate::cli::args::Import;
use crate::cli::backup::remote::Remote;
use crate::cli::export;
use crate::cli::output::Session;
use crate::cli::progress::Bar;
use crate::cli::report::{Exit, Failure};
use crate::text::warn;

/// Maximum length of a line. The largest value fits within this limit, even if JSON escapes every
/// byte.
const LINE_BYTES_MAX: u64 = 7 * OBJECT_BYTES_MAX as u64;
const REQUEST_BYTES: usize = 1024 * 1024;
const UNCHANGED: &str = "nothing was imported; correct or remove that line";

pub(super) fn run(session: &mut Session<'_>, path: &Path, args: &Import) -> anyhow::Result<Exit> {
    if !args.node.is_empty() || args.into_db != 0 {
        let option = if args.node.is_empty() {
            "--into-db"
        } else {
            "--node"
        };
        bail!(Failure::usage(format!(
            "{option} applies only to a Redis URL, not to a file"
        )));
    }
    let header = match Lines::open(path)?.next()? {
        Some(Line::Header(header)) => Some(header),
        Some(_) => None,
        None => {
            let failure = Failure::usage("the file is empty").place(path.display());
            bail!(failure.next("nothing was imported; export the service again"));
        }
    };
    let name = args
        .service
        .name()
        .or(header.as_ref().map(|one| one.service.as_str()));
    let name = name.ok_or_else(|| {
        Failure::usage("the file does not specify a service").next("use `host import SERVICE FILE`")
    })?;
    let remote = Remote::new(session)?;
    let catalog = remote.fetch_catalog()?;
    let target = export::find(&catalog, name)?;
    let is_origin = header.as_ref() == Some(&export::header(&catalog, target));
    let counts = check(path, header.as_ref(), target, is_origin)?;
    let (name, done) = (&target.definition.name, counts.total);
    remote.while_importing(name, |lease| {
        if !args.replace {
            check_empty(&remote, target)?;
        }
        write(session, (&remote, target, lease), path, &counts)
    })?;
    session.print_either(
        &serde_json::json!({ "service": name, "rows": done }),
        &format!("imported {} into {name}\n", count(done, "row")),
    )
}

/// Row counts of an export file.
#[derive(Default)]
struct Counts {
    total: usize,
    private: usize,
    tables: Tables,
}

/// Writes the rows of an already validated export file to the service.
fn write(
    session: &Session<'_>,
    (remote, target, lease): (&Remote, &CatalogEntry, Option<u64>),
    path: &Path,
    counts: &Counts,
) -> anyhow::Result<()> {
    let service = target.definition.name.as_str();
    let (bar, mut done) = (Bar::new(session, "importing"), 0);
    let send = |rows: &Batch, dry_run| {
        remote.import(service, ImportQuery { lease, dry_run }, rows.as_bytes())
    };
    // Validate the rows with a dry run only if the node granted an import lease. A node that
    // granted no lease may be too old to know `dry_run`, and would write the rows.
    if lease.is_some() {
        bar.spin("checking the rows");
        for_each_batch(
            path,
            |_| true,
            |rows| send(rows, true).context("nothing was imported"),
        )?;
    }
    let stale = stale_entries(remote, target, &counts.tables).context("nothing was imported")?;
    if let Some(rows) = stale.first().filter(|_| lease.is_some()) {
        let why =
            "nothing was imported; correcting a table's indexes needs a node of 0.1.3 or later";
        send(rows, true).context(why)?;
    }
    // A node of an older release lacks the route.
    let secrets = remote.fetch(routes::list_secrets(service));
    if secrets.is_ok_and(|Secrets { names }| names.iter().any(|name| name == TOKEN_KEY)) {
        warn(&format!(
            "an import can replace accounts, so the users of {service} must sign in again"
        ));
    }
    let mut store = |rows: &Batch| {
        send(rows, false).with_context(|| {
            let done = count(done, "row");
            format!("the import stopped after {done}; run the import again with --replace")
        })?;
        done += rows.len();
        bar.count(done, counts.total, "rows");
        Ok(())
    };
    // Import the guest's private rows first. A key's value refers to them, so they must exist
    // before the key is written.
    if counts.private > 0 {
        for_each_batch(path, is_private, &mut store)?;
    }
    for_each_batch(path, |key| !is_private(key), store)?;
    let deleted = stale.iter().try_for_each(|rows| send(rows, false));
    deleted.context("stale index entries are left; run the import again with --replace")
}

/// Reads the rows whose key satisfies `wanted`, and passes them to `visit` in batches. Each batch
/// is sized for one HTTP request.
fn for_each_batch(
    path: &Path,
    wanted: fn(&[u8]) -> bool,
    mut visit: impl FnMut(&Batch) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut lines, mut rows) = (Lines::open(path)?, Batch::new());
    while let Some(line) = lines.next()? {
        if let Line::Row(key, object) = &line
            && wanted(key)
        {
            // The hash is a placeholder; the node computes the real hash from the key.
            rows.pass_on(RowKey { hash: 0, key }, object);
        }
        if rows.as_bytes().len() >= REQUEST_BYTES {
            visit(&rows)?;
            rows.clear();
        }
    }
    visit(&rows)
}

/// Reads and checks the whole file.
fn check(
    path: &Path,
    header: Option<&Header>,
    target: &CatalogEntry,
    is_origin: bool,
) -> Result<Counts, Failure> {
    let (mut lines, mut rows, mut has_ended) = (Lines::open(path)?, Counts::default(), false);
    let release = &target.definition.release;
    let schemas = release.schema_reads_from..=release.schema_writes;
    if header.is_some() {
        lines.next()?;
    }
    while let Some(line) = lines.next()? {
        let (key, object) = match line {
            _ if has_ended => {
                return Err(lines.bad("unexpected line after the export's end marker"));
            }
            Line::Header(_) => return Err(lines.bad("only the first line can be a header")),
            Line::Row(key, object) => (key, object),
            Line::End => {
                has_ended = true;
                continue;
            }
        };
        if is_private(&key) && !is_origin {
            let why = "to import a guest's private rows, the service must have the same name, placement \
                 and key hash as the exported service";
            return Err(lines.bad(why).next(
                "nothing was imported; deploy the service with the same name and settings as the \
                 exported service",
            ));
        }
        let versions = ObjectRef::parse(&object)
            .into_iter()
            .flat_map(|one| one.versions());
        let mut found = versions.map(|version| version.content().schema);
        if let Some(schema) = found.find(|schema| !schemas.contains(schema)) {
            return Err(lines.bad(&format!("the guest cannot read values of schema {schema}")));
        }
        rows.tables.add(&key, &object);
        rows.total += 1;
        rows.private += usize::from(is_private(&key));
    }
    if header.is_some() && !has_ended {
        let failure = lines.bad("the export is truncated: its end marker is missing");
        return Err(failure.next("nothing was imported; export the service again"));
    }
    Ok(rows)
}

fn check_empty(remote: &Remote, target: &CatalogEntry) -> anyhow::Result<()> {
    let mut has_keys = false;
    export::for_each_line(remote, target, |_| {
        has_keys = true;
        Ok(ControlFlow::Break(()))
    })?;
    match has_keys {
        true => Err(
            Failure::refused(format!("{} has keys already", target.definition.name))
                .next("nothing was imported; add --replace to overwrite existing keys")
                .into(),
        ),
        false => Ok(()),
    }
}

/// Batches of tombstones for the index entries that the file's tables make stale.
fn stale_entries(
    remote: &Remote,
    target: &CatalogEntry,
    tables: &Tables,
) -> anyhow::Result<Vec<Batch>> {
    let (mut batches, mut rows, tombstone) = (Vec::new(), Batch::new(), tombstone());
    if tables.is_empty() {
        return Ok(batches);
    }
    export::for_each_line(remote, target, |line| {
        if let Ok(Line::Row(key, _)) = decode_line(line.as_bytes())
            && tables.is_stale(&key)?
        {
            rows.pass_on(RowKey { hash: 0, key: &key }, &tombstone);
        }
        if rows.as_bytes().len() >= REQUEST_BYTES {
            batches.push(std::mem::take(&mut rows));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    batches.extend((!rows.is_empty()).then_some(rows));
    Ok(batches)
}

/// An object without a value. The node assigns its own dot and timestamp.
fn tombstone() -> Vec<u8> {
    let version = VersionRef {
        dot: Dot {
            actor: Actor(1),
            seq: 1,
        },
        hlc: Hlc(1),
        schema: FIRST_SCHEMA,
        value: None,
    };
    let mut object = Vec::new();
    encode_successor(None, version, &mut object);
    object
}

struct Lines<'a> {
    path: &'a Path,
    reader: BufReader<File>,
    number: u64,
    buffer: Vec<u8>,
}

impl<'a> Lines<'a> {
    fn open(path: &'a Path) -> Result<Self, Failure> {
        let file = File::open(path).map_err(|error| {
            Failure::new(format!("cannot read the file: {error}")).place(path.display())
        })?;
        Ok(Lines {
            path,
            reader: BufReader::new(file),
            number: 0,
            buffer: Vec::new(),
        })
    }

    /// The next line that is not blank.
    fn next(&mut self) -> Result<Option<Line>, Failure> {
        loop {
            self.buffer.clear();
            let mut limited = (&mut self.reader).take(LINE_BYTES_MAX);
            let read = limited.read_until(b'\n', &mut self.buffer);
            if read.map_err(|error| self.bad(&error.to_string()))? == 0 {
                return Ok(None);
            }
            self.number += 1;
            let text = self.buffer.strip_prefix("\u{feff}".as_bytes());
            let text = text.unwrap_or(&self.buffer).trim_ascii();
            if text.is_empty() {
                continue;
            }
            return match decode_line(text).map_err(|why| self.bad(&why))? {
                Line::Row(key, object)
                    if key.len() > KEY_BYTES_MAX || object.len() > OBJECT_BYTES_MAX =>
                {
                    Err(self.bad("the row is too large"))
                }
                line => Ok(Some(line)),
            };
        }
    }

    fn bad(&self, why: &str) -> Failure {
        let place = format!("{}, line {}", self.path.display(), self.number);
        Failure::new(why.replace(char::is_control, " "))
            .place(place)
            .next(UNCHANGED)
    }
}
