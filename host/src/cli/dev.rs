//! `host dev`: runs a guest on local nodes and hot-swaps it on every save.
//!
//! A worker thread builds the guest, starts the nodes and swaps in new versions (`build_and_swap`).
//! The main thread prints the worker's output until a signal arrives, a node exits or the worker
//! fails. It then stops the nodes (`fleet`). `watch` detects changes to the sources.

mod events;
mod fleet;
mod notice;
mod process_group;
mod source;
mod swap;
mod watch;

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use tokio::signal::unix::SignalKind;
use vnode_api::routes;

use self::fleet::{Fleet, Started};
use self::notice::Notice;
use self::source::Source;
use self::swap::{Build, Swapper};
use self::watch::Watch;
use super::args::{Dev, Global, Goal};
use super::client::Client;
use super::guest::{self, Inspection};
use super::interrupt::on_signals;
use super::output::{DEFAULT_TIMEOUT, SLOW_REQUEST_TIMEOUT, Session};
use super::progress::spin_while;
use super::report::{Exit, Failure, render};
use super::{build, wait};

/// Time limit for the nodes to form a cluster, and for a new version to run on all of them.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);
/// Where a project with a `vnode.toml` keeps its data.
const DATA: &str = "target/dev-data";
/// Where it keeps the mail that it sends.
const INBOX: &str = "target/dev-mail";
/// Distance between the base ports of consecutive nodes.
const PORTS_APART: u16 = 10;
/// Ports per node: RESP, HTTP and peer.
const PORTS_EACH: u16 = 3;

/// A writer that forwards output to the main thread, which owns stdout.
struct OutputForwarder(Sender<Notice>);

impl Write for OutputForwarder {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let sent = self.0.send(Notice::Output(text.to_vec()));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a guest on local nodes and swaps in each newly saved version, until interrupted.
pub(super) fn dev(session: &mut Session<'_>, args: &Dev) -> anyhow::Result<Exit> {
    let ports = ports(args.port, args.nodes)?;
    let source = Source::of(&args.source)?;
    let (notices, inbox) = mpsc::channel();
    stop_on_signals(notices.clone())?;
    let keeps_data = source.project().is_some() && args.nodes == 1 && !args.fresh;
    let kept = keeps_data.then(|| source.path().join(DATA));
    let inbox_folder = source.project().map(|_| source.path().join(INBOX));
    let fleet = Fleet::new(notices.clone(), args.nodes > 1, kept, inbox_folder)?;
    let fleet = Arc::new(fleet);
    let (nodes, global) = (Arc::clone(&fleet), session.global().clone());
    std::thread::spawn(move || {
        let mut out = OutputForwarder(notices.clone());
        let mut session = Session::new(&global, &mut out);
        let Err(error) = build_and_swap(&mut session, &global, &source, &nodes, &ports);
        // The send fails harmlessly if the main thread has already finished.
        drop(notices.send(Notice::Failed(error)));
    });
    let outcome = listen(session, &inbox);
    let gone = outcome.as_ref().ok().and_then(Option::as_deref);
    let status = fleet.end(gone);
    match outcome? {
        None => Ok(Exit::Ok),
        Some(node) => {
            let status = status.map_or_else(String::new, |status| status.to_string());
            Err(
                Failure::new(format!("{node} exited unexpectedly: {status}"))
                    .next("see the node's last log lines above; the other nodes were stopped too")
                    .into(),
            )
        }
    }
}

/// Prints the worker's output until shutdown. Returns the node's name if a node's exit caused the
/// shutdown.
fn listen(session: &mut Session<'_>, inbox: &Receiver<Notice>) -> anyhow::Result<Option<String>> {
    for one in inbox {
        match one {
            Notice::Output(text) => {
                session.out.write_all(&text)?;
                session.out.flush()?;
            }
            Notice::Interrupted => break,
            Notice::Ended(node) => return Ok(Some(node)),
            Notice::Failed(error) => return Err(error),
        }
    }
    Ok(None)
}

fn stop_on_signals(notices: Sender<Notice>) -> io::Result<()> {
    let kinds = [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ];
    on_signals(&kinds, move || drop(notices.send(Notice::Interrupted)))
}

/// Returns the base port of each node.
fn ports(first: u16, nodes: u16) -> Result<Vec<u16>, Failure> {
    if first == 0 {
        return Ok(vec![0; nodes.into()]);
    }
    let last = nodes.saturating_sub(1).checked_mul(PORTS_APART);
    let end = last.and_then(|last| first.checked_add(last)?.checked_add(PORTS_EACH - 1));
    if end.is_none() {
        let what = format!("there are not enough ports above {first} for {nodes} nodes");
        return Err(Failure::usage(what).next("--port 0 picks free ports"));
    }
    Ok((0..nodes).map(|nth| first + nth * PORTS_APART).collect())
}

/// Builds the guest, starts the nodes, and then swaps the guest after every save. Returns only on a
/// fatal error.
fn build_and_swap(
    session: &mut Session<'_>,
    global: &Global,
    source: &Source,
    fleet: &Fleet,
    ports: &[u16],
) -> anyhow::Result<std::convert::Infallible> {
    let mut watch = Watch::new(source.scan());
    let built = Build::of(source)?;
    let guest = match source {
        Source::Project(_) => build::report(session, &built.file)?,
        Source::Component(_) => {
            let guest = spin_while(session, guest::COMPILING, || guest::load(&built.file))?;
            session.print(&guest::text(session, &Inspection::of_guest(&guest)))?;
            guest
        }
    };
    let mut service = guest.descriptor().name.clone();
    let mut commands = guest.descriptor().commands.iter();
    let example = commands.find(|one| guest::is_own(guest.manifest(), &one.name));
    let example = example.map(|one| format!("{} {}", one.name, one.syntax));
    drop(guest);
    // A project's guest must not start before it has its settings, so its nodes start empty.
    let file = built.project.is_none().then_some(&*built.file);
    let mut nodes = start(session, fleet, file, ports)?;
    let first = nodes.first().map(|node| node.http.clone());
    let swapper = Swapper {
        client: Client::new(&first.unwrap_or_default(), SLOW_REQUEST_TIMEOUT)?,
        service: service.clone(),
        global: Global {
            timeout: Some(CLUSTER_TIMEOUT),
            ..global.clone()
        },
    };
    if let Some(project) = &built.project {
        swapper.swap(session, &built)?;
        service.clone_from(&project.service);
        for node in &mut nodes {
            let web = Client::new(&node.http, DEFAULT_TIMEOUT)?.fetch(routes::show_web())?;
            // A node that starts empty opens its web listener even if the service then publishes
            // nothing on it. Show no URL in that case.
            let url = web.url.filter(|_| !web.services.is_empty());
            node.web = url.unwrap_or_default();
        }
        if let (Some(line), Some(node)) = (&built.page_server, nodes.first()) {
            fleet.serve_pages(project.shell(line).env("WEB_URL", &node.web))?;
            session.print(&format!(
                "\npages     open the address that `{line}` prints; the `web` address serves only \
                 the API\n"
            ))?;
        }
    }
    session.print(&startup_text(
        session,
        example.map(|call| format!("{service}.{}", call.trim_end())),
        &nodes,
        source,
        fleet.keeps_data(),
    ))?;
    loop {
        let changed = watch.next_change(source);
        session.print(&format!("{}\n", source.describe_change(&changed)))?;
        let began = Instant::now();
        let text = match Build::of(source).and_then(|built| swapper.swap(session, &built)) {
            Ok(true) => outcome(session, began.elapsed()),
            Ok(false) => "the component has not changed\n".into(),
            Err(error) => format!(
                "{}\n{}\n",
                render(&error),
                session.bad("the guest was not reloaded; the previous version keeps serving")
            ),
        };
        session.print(&text)?;
    }
}

/// Starts a node on each port and joins the nodes into one cluster.
fn start(
    session: &mut Session<'_>,
    fleet: &Fleet,
    file: Option<&Path>,
    ports: &[u16],
) -> anyhow::Result<Vec<Started>> {
    let mut nodes: Vec<Started> = Vec::new();
    for port in ports {
        let member = nodes.first().map(|first| first.http.as_str());
        let node = fleet.start(file, *port, member)?;
        nodes.push(node);
        if let Some(first) = nodes.first().filter(|_| nodes.len() > 1) {
            let client = Client::new(&first.http, DEFAULT_TIMEOUT)?;
            wait::members(&client, nodes.len(), CLUSTER_TIMEOUT)?;
            wait::until(session, client, Goal::Settled, CLUSTER_TIMEOUT)?;
        }
    }
    Ok(nodes)
}

/// Formats the startup text, which shows how to connect to each node.
fn startup_text(
    session: &Session<'_>,
    example: Option<String>,
    nodes: &[Started],
    source: &Source,
    keeps_data: bool,
) -> String {
    let fate = match keeps_data {
        true => format!("keeps their data in {DATA}"),
        false => "deletes their data".into(),
    };
    // Suggest no example command for a web application, because its first command may be internal,
    // or need a signed-in user.
    let is_web = nodes.iter().any(|node| !node.web.is_empty());
    let try_it = match is_web {
        true => "    dashboard".into(),
        false => format!("{}    ", example.as_deref().unwrap_or("vnode.help")),
    };
    let mut text = String::from("\n");
    for node in nodes {
        text.push_str(&format!(
            "{}     redis-cli -p {} {try_it} {}\n",
            node.name,
            node.port(),
            node.http
        ));
        if !node.web.is_empty() {
            text.push_str(&format!("web       {}\n", node.web));
        }
    }
    text.push_str(&format!(
        "{}     watching {}: saving reloads the guest; Ctrl-C stops the nodes and {fate}\n",
        session.good("ready"),
        source.path().display()
    ));
    text
}

fn outcome(session: &Session<'_>, took: Duration) -> String {
    let reloaded = session.good("reloaded");
    format!("{reloaded} in {:.1} s\n", took.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_dev_assigns_distinct_ports_to_each_node() {
        assert_eq!(ports(7379, 1).unwrap(), [7379]);
        assert_eq!(ports(7379, 3).unwrap(), [7379, 7389, 7399]);
        assert_eq!(ports(0, 3).unwrap(), [0, 0, 0]);
        assert_eq!(ports(65_513, 3).unwrap(), [65_513, 65_523, 65_533]);
        for (first, nodes) in [(65_514, 3), (65_534, 1), (1, 65_535)] {
            let error = ports(first, nodes).unwrap_err().to_string();
            assert!(
                error.contains("not enough ports") && error.contains("next: --port 0"),
                "{error}"
            );
        }
    }
}
