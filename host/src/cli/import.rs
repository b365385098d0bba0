//! `host import`: copies the keys of a running Redis or Valkey into a service that implements
//! Redis's commands.
//!
//! - `source` reads from Redis.
//! - `target` writes to the service, with retries.
//! - `plan` chooses batch sizes.
//! - `copy` runs the copy loop.
//! - `ledger` records partly copied keys in the service.
//! - `summary` counts copied and skipped keys.
//! - `file` imports a file written by `host export`.

mod copy;
mod file;
mod ledger;
mod link;
mod plan;
mod rerun;
mod source;
mod summary;
mod tables;
mod target;
mod wire;

use std::time::{Duration, Instant};

use anyhow::bail;
use vnode_api::routes;
use vnode_api::service::{Consistency, Services};

use self::copy::Copier;
use self::ledger::Ledger;
use self::source::Source;
use self::target::Target;
use super::args::Import;
use super::backup::remote::Remote;
use super::client::Client;
use super::interrupt::Interrupt;
use super::output::{DEFAULT_TIMEOUT, Session};
use super::progress::Bar;
use super::report::{Exit, Failure};

/// The commands that an import sends to the service.
const COMMANDS: [&str; 11] = [
    "SET",
    "GET",
    "DEL",
    "EXISTS",
    "PTTL",
    "PEXPIREAT",
    "HSET",
    "RPUSH",
    "LRANGE",
    "SADD",
    "ZADD",
];
/// Interval between progress lines, which replace the progress bar when there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(2);

pub(super) fn run(session: &mut Session<'_>, args: &Import) -> anyhow::Result<Exit> {
    if let Some(path) = args.source.as_file() {
        return file::run(session, path, args);
    }
    let timeout = session.timeout().unwrap_or(DEFAULT_TIMEOUT);
    let url = args.source.parse(std::env::var("REDISCLI_AUTH").ok())?;
    let client = session.client()?;
    check_service(&client, args.service())?;
    let source = Source::open(url, timeout)?;
    let interrupt = Interrupt::watch()?;
    let target = Target::open(&client, args, source.info(), timeout, interrupt.clone())?;
    Remote::new(session)?.while_importing(args.service(), |_| {
        let (copier, ledger) = Copier::new(source, target, args, interrupt)?;
        copy(session, copier, ledger)
    })
}

/// Copies the keys of a Redis server, shows the progress, and prints a summary.
fn copy(session: &mut Session<'_>, copier: Copier, ledger: Ledger) -> anyhow::Result<Exit> {
    let bar = Bar::new(session, "importing");
    let mut last_line = Instant::now();
    let (summary, result) = copier.run(ledger, &mut |summary, detail| {
        let (done, total) = summary.progress();
        if bar.is_visible() {
            bar.count(done, total, detail);
        } else if !session.wants_json() && last_line.elapsed() >= LINE_EVERY {
            last_line = Instant::now();
            // Ignore output errors, so that a closed pipe does not abort the import with a key
            // partly copied.
            drop(bar.println(session, &format!("{done}/{total} {detail}")));
        }
    });
    drop(bar);

    session.print_either(&summary, &summary.to_string())?;
    result?;
    Ok(match summary.has_failures() {
        true => Exit::Failed,
        false => Exit::Ok,
    })
}

fn check_service(client: &Client, name: &str) -> anyhow::Result<()> {
    let Services { services, .. } = client.fetch(routes::list_services())?;
    let deploy = "deploy a Redis service with `host service deploy redis`, or select an \
         existing service with `host import SERVICE URL`";
    let Some(service) = services.iter().find(|service| service.name == name) else {
        let failure = Failure::new(format!("there is no service {name:?} to import into"));
        bail!(failure.place(client.endpoint()).next(deploy));
    };
    let has = |wanted: &str| {
        let mut commands = service.commands.iter();
        commands.any(|command| command.name.eq_ignore_ascii_case(wanted))
    };
    if let Some(missing) = COMMANDS.iter().find(|command| !has(command)) {
        let what = format!("{name} is not a Redis service: it has no command {missing}");
        bail!(Failure::new(what).next(deploy));
    }
    if service.consistency != Consistency::Strong {
        let what = format!("{name} is not a strong service, so writes cannot be retried safely");
        let next = format!("run `host service set {name} --consistency strong` first");
        bail!(Failure::refused(what).next(next));
    }
    Ok(())
}
