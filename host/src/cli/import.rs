//! `host import`: copies a running Redis or Valkey into a service that has Redis's commands.
//!
//! `source` reads, `target` writes and retries, `plan` sizes the steps, `copy` runs them, `ledger`
//! records unfinished keys in the target, and `summary` counts the outcomes. `file` imports an
//! export instead.

mod copy;
mod file;
mod ledger;
mod link;
mod plan;
mod source;
mod summary;
mod target;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use vnode_api::service::{Consistency, Services};

use self::copy::Copier;
use self::ledger::Ledger;
use self::source::{Source, SourceUrl};
use self::target::Target;
use super::backup::remote::Remote;
use super::client::Client;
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
/// Time between lines of progress when there is no terminal for a bar.
const LINE_EVERY: Duration = Duration::from_secs(2);

/// The arguments of `host import`.
#[derive(Args, Debug)]
pub struct Import {
    /// A file of `host export`, or the server to copy: `redis://[USER:PASSWORD@]HOST:PORT[/DB]`.
    /// The password may also be in REDISCLI_AUTH
    #[arg(value_name = "FILE|URL")]
    source: SourceUrl,
    /// The service that receives the keys [default: the one that the file names, or redis]
    #[arg(long, value_name = "NAME", value_parser = super::service_args::name)]
    service: Option<String>,
    /// Overwrite keys that exist in the service; otherwise a copy skips them, and a file is refused
    #[arg(long)]
    replace: bool,
    /// RESP address of a node to write to; repeatable [default: the addresses that the members
    /// report]
    #[arg(long, value_name = "HOST:PORT")]
    node: Vec<String>,
}

impl Import {
    /// The service that a server is copied into.
    fn service(&self) -> &str {
        self.service.as_deref().unwrap_or("redis")
    }
}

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

/// Runs a copy, and shows its progress and its summary.
fn copy(session: &mut Session<'_>, copier: Copier, ledger: Ledger) -> anyhow::Result<Exit> {
    let bar = Bar::new(session, "importing");
    let mut last_line = Instant::now();
    let (summary, result) = copier.run(ledger, &mut |summary, detail| {
        let (done, total) = summary.progress();
        if bar.is_visible() {
            bar.count(done, total, detail);
        } else if !session.wants_json() && last_line.elapsed() >= LINE_EVERY {
            last_line = Instant::now();
            // A closed pipe is no reason to stop halfway through a key.
            drop(bar.println(session, &format!("{done}/{total} {detail}")));
        }
    });
    drop(bar);

    match session.wants_json() {
        true => session.print_json(&summary),
        false => session.print(&summary.to_string()),
    }?;
    result?;
    Ok(match summary.has_failures() {
        true => Exit::Failed,
        false => Exit::Ok,
    })
}

fn check_service(client: &Client, name: &str) -> anyhow::Result<()> {
    let Services { services, .. } = client.fetch("/v1/services")?;
    let deploy = "deploy one with `host service deploy redis --placement single`, \
                  or name one with --service";
    let Some(service) = services.iter().find(|service| service.name == name) else {
        let failure = Failure::new(format!("there is no service {name:?} to import into"));
        return Err(failure.place(client.endpoint()).next(deploy).into());
    };
    let has = |wanted: &str| {
        let mut commands = service.commands.iter();
        commands.any(|command| command.name.eq_ignore_ascii_case(wanted))
    };
    if let Some(missing) = COMMANDS.iter().find(|command| !has(command)) {
        let what = format!("{name} is not a Redis service: it has no command {missing}");
        return Err(Failure::new(what).next(deploy).into());
    }
    if service.consistency != Consistency::Strong {
        let what = format!("{name} is not a strong service, so writes cannot be retried safely");
        let next = format!("run `host service set {name} --consistency strong` first");
        return Err(Failure::refused(what).next(next).into());
    }
    Ok(())
}

/// Set by SIGINT or SIGTERM, so that the import stops between two steps and prints its summary.
#[derive(Clone, Default)]
pub(super) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    pub(super) fn watch() -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        let (mut int, mut term) = {
            let _context = runtime.enter();
            (
                signal(SignalKind::interrupt())?,
                signal(SignalKind::terminate())?,
            )
        };
        let flag = Self::default();
        let set = flag.clone();
        std::thread::Builder::new().spawn(move || {
            loop {
                runtime.block_on(async {
                    tokio::select! {
                        _ = int.recv() => {}
                        _ = term.recv() => {}
                    }
                });
                // A second signal exits at once. The ledger still lists the unfinished keys.
                if set.0.swap(true, Ordering::Relaxed) {
                    std::process::exit(Exit::Failed as i32);
                }
            }
        })?;
        Ok(flag)
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), Failure> {
        match self.is_set() {
            true => Err(Failure::new("the import was interrupted").next(RUN_AGAIN)),
            false => Ok(()),
        }
    }
}

const RUN_AGAIN: &str = "run the import again; it skips the keys that are complete";
