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
/// Interval between progress lines, which replace the progress bar when there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(2);

/// The arguments of `host import`.
#[derive(Args, Debug)]
pub struct Import {
    /// A file written by `host export`, or the server to copy:
    /// `redis://[USER:PASSWORD@]HOST:PORT[/DB]`. The password may also be in REDISCLI_AUTH
    #[arg(value_name = "FILE|URL")]
    source: SourceUrl,
    /// The service that receives the keys [default: the service named in the file, or redis]
    #[arg(long, value_name = "NAME", value_parser = super::service_args::name)]
    service: Option<String>,
    /// The database that receives the keys of a Redis server
    #[arg(long, value_name = "DB", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u8).range(..16))]
    into_db: u8,
    /// Overwrite keys that exist in the service. Without this flag, an import from Redis skips
    /// existing keys, and an import from a file requires an empty service
    #[arg(long)]
    replace: bool,
    /// RESP address of a node to write to; repeatable [default: the addresses that the members
    /// report]
    #[arg(long, value_name = "HOST:PORT")]
    node: Vec<String>,
}

impl Import {
    /// Returns the name of the service that receives the keys of a Redis server.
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
    let Services { services, .. } = client.fetch("/v1/services")?;
    let deploy = "deploy a Redis service with `host service deploy redis`, or select an \
         existing service with --service";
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

/// A flag that SIGINT or SIGTERM sets. The import then stops after its current step and prints its
/// summary.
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
                // Exit at once on a second signal. Partly copied keys stay recorded in the service,
                // so the next import can clean them up.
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

const RUN_AGAIN: &str = "run the import again; keys that are already copied will be skipped";
