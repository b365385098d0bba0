//! `host file`: stores, downloads, lists and deletes the files of a service.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use vnode_api::files::{FileUrlQuery, FilesQuery, PutFileQuery, StoredFile, StoredFiles};
use vnode_api::{routes, time};

use super::args::{FileCommand, FileId, milliseconds};
use super::client::Client;
use super::output::Session;
use super::report::{Exit, Failure};
use super::table::{Table, size};

/// The default time limit of an upload or a download.
const TRANSFER_WITHIN: Duration = Duration::from_secs(24 * 3600);

pub(super) fn run(session: &mut Session<'_>, command: &FileCommand) -> anyhow::Result<Exit> {
    let client = match command {
        FileCommand::Put { .. } | FileCommand::Get { .. } => {
            session.client_within(session.timeout().unwrap_or(TRANSFER_WITHIN))?
        }
        _ => session.long_timeout_client()?,
    };
    match command {
        FileCommand::Put {
            file,
            path,
            media_type,
        } => {
            let stored = put(&client, file, path, media_type.clone())?;
            let text = format!(
                "stored {} ({}, {})\n",
                stored.id,
                size(stored.size),
                stored.media_type
            );
            session.print_either(&stored, &text)
        }
        FileCommand::Get { file, path } => {
            let mut bytes = client.open(routes::get_file(&file.service, &file.id))?;
            let copy = |to: &mut dyn Write| io::copy(&mut bytes, to).and_then(|_| to.flush());
            write_to(path.as_deref(), session.out, copy)
                .with_context(|| format!("cannot download {}", file.id))?;
            Ok(Exit::Ok)
        }
        FileCommand::List { service, owner } => {
            let all = list(&client, service, owner.clone())?;
            let table = Table::of(&all.files)
                .column("ID", |one| one.id.clone())
                .column("SIZE", |one| size(one.size))
                .column("TYPE", |one| one.media_type.clone())
                .column("STORED", |one| time::format(one.created_ms))
                .column("NAME", |one| one.name.clone());
            session.print_either(&all, &table.or("no files"))
        }
        FileCommand::Remove(FileId { service, id }) => {
            let body = client.send(routes::remove_file(service, id))?;
            session.print_either(&body, &format!("deleted {id}\n"))
        }
        FileCommand::Url { file, expires } => {
            let query = FileUrlQuery {
                expires_in_ms: Some(milliseconds(*expires)),
            };
            let (signed, body) =
                client.call(routes::sign_file_url(&file.service, &file.id, &query))?;
            session.print_either(&body, &format!("{}\n", signed.url))
        }
    }
}

fn put(
    client: &Client,
    file: &FileId,
    path: &Path,
    media_type: Option<String>,
) -> anyhow::Result<StoredFile> {
    let name = path
        .file_name()
        .filter(|_| path != "-")
        .map(|name| name.to_string_lossy().into());
    let request = routes::put_file(
        &file.service,
        &file.id,
        &PutFileQuery { name, media_type },
        &[],
    );
    if path == "-" {
        return Ok(client.upload(request, ureq::SendBody::from_reader(&mut io::stdin()))?);
    } else if path.is_dir() {
        bail!(
            Failure::usage(format!("{} is a directory", path.display()))
                .next("store each of its files")
        );
    }
    let mut source = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(match path.is_file() {
        true => client.upload(request, source)?,
        // A pipe reports a length of 0.
        false => client.upload(request, ureq::SendBody::from_reader(&mut source))?,
    })
}

/// Replaces a regular file only once `write` has succeeded.
fn write_to(
    path: Option<&Path>,
    out: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let Some(path) = path.filter(|path| *path != "-") else {
        return write(out);
    };
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return write(&mut File::create(path)?);
    }
    let mut partial = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    write(&mut partial)?;
    Ok(partial.persist(path).map(drop)?)
}

fn list(client: &Client, service: &str, owner: Option<String>) -> anyhow::Result<StoredFiles> {
    let (mut query, mut all) = (
        FilesQuery {
            owner,
            cursor: None,
        },
        StoredFiles::default(),
    );
    loop {
        let page = client.fetch(routes::list_files(service, &query))?;
        all.files.extend(page.files);
        query.cursor = page.next;
        if query.cursor.is_none() {
            all.files.sort_by(|one, other| one.id.cmp(&other.id));
            return Ok(all);
        }
    }
}
