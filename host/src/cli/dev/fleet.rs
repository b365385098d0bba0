//! The nodes of `host dev`: child processes of this program.
//!
//! After [`Fleet::end`], no node is running and no other thread can start one.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

use anyhow::Context;
use parking_lot::Mutex;
use tempfile::TempDir;

use super::super::compile_cache;
use super::super::report::Failure;
use super::notice::Notice;
use super::process_group::ProcessGroup;

/// Log filter for the nodes. It shows warnings and all guest output, and hides the routine messages
/// of cluster formation.
const LOG: &str = "warn,openraft=off,vnode_cluster=error,guest=debug";

/// The node processes that `host dev` has started.
pub(super) struct Fleet {
    notices: Sender<Notice>,
    /// Whether log lines are prefixed with the node's name.
    named: bool,
    /// Suppresses log lines during shutdown, when the nodes would report each other as down.
    quiet: Arc<AtomicBool>,
    /// Where the nodes keep their data between runs, if they do.
    kept: Option<PathBuf>,
    /// Where the nodes write mail.
    inbox: PathBuf,
    state: Mutex<State>,
}

struct State {
    /// The data directory; `None` after shutdown.
    data: Option<TempDir>,
    nodes: Vec<Process>,
    page_server: Option<ProcessGroup>,
}

/// A node's child process.
struct Process {
    name: String,
    child: Child,
    log: Option<JoinHandle<()>>,
}

/// A node that is ready.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Started {
    /// The node's short name, such as `node1`.
    pub(super) name: String,
    /// The RESP address.
    pub(super) resp: String,
    /// The HTTP address, including `http://`.
    pub(super) http: String,
    /// The URL of the web listener; empty if it is closed.
    pub(super) web: String,
}

impl Started {
    /// The port for Redis clients.
    pub(super) fn port(&self) -> &str {
        self.resp.rsplit(':').next().unwrap_or_default()
    }

    /// Parses one line of the node's startup banner and stores any address in it. Returns true for
    /// the final `ready` line.
    fn parse_banner_line(&mut self, line: &str) -> bool {
        let mut words = line.split_whitespace();
        let place = match words.next() {
            Some("resp") => &mut self.resp,
            Some("http") => &mut self.http,
            Some("web") => &mut self.web,
            word => return word == Some("ready"),
        };
        *place = words.next().unwrap_or_default().to_owned();
        false
    }
}

impl Fleet {
    /// Creates the temporary data directory for the nodes of `host dev`. No node is started yet.
    pub(super) fn new(
        notices: Sender<Notice>,
        named: bool,
        kept: Option<PathBuf>,
        inbox: Option<PathBuf>,
    ) -> anyhow::Result<Fleet> {
        let data = tempfile::Builder::new().prefix("host-dev-").tempdir();
        let data = data.context("cannot create the nodes' data directory")?;
        Ok(Fleet {
            notices,
            named,
            kept,
            inbox: inbox.unwrap_or_else(|| data.path().join("mail")),
            quiet: Arc::default(),
            state: Mutex::new(State {
                data: Some(data),
                nodes: Vec::new(),
                page_server: None,
            }),
        })
    }

    pub(super) fn keeps_data(&self) -> bool {
        self.kept.is_some()
    }

    /// Starts a server for the pages, such as Vite, which runs until the nodes stop.
    pub(super) fn serve_pages(&self, command: &mut Command) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.data.as_ref().context("`host dev` is shutting down")?;
        state.page_server = Some(ProcessGroup::spawn(command).context("cannot run sh")?);
        Ok(())
    }

    /// Starts the next node and waits until it is ready. `join` is the HTTP address of a cluster
    /// member to join.
    pub(super) fn start(
        &self,
        file: Option<&Path>,
        port: u16,
        join: Option<&str>,
    ) -> anyhow::Result<Started> {
        let (ready, readiness) = mpsc::channel();
        let name = self.spawn(file, port, join, ready)?;
        readiness.recv().map_err(|_| {
            Failure::new(format!("{name} exited before it was ready"))
                .next("see the node's log lines above")
                .into()
        })
    }

    fn spawn(
        &self,
        file: Option<&Path>,
        port: u16,
        join: Option<&str>,
        ready: Sender<Started>,
    ) -> anyhow::Result<String> {
        let mut state = self.state.lock();
        let data = state.data.as_ref().context("`host dev` is shutting down")?;
        let name = format!("node{}", state.nodes.len() + 1);
        let program =
            std::env::current_exe().context("cannot find the path of the running executable")?;
        let (storage, folder) = match &self.kept {
            Some(folder) => ("disk", &**folder),
            None => ("memory", data.path()),
        };
        let mut command = Command::new(program);
        command
            .args(["run", "--storage", storage, "--color", "never"])
            .args(["--log", LOG, "--log-format", "text"])
            .args(["--name", &format!("{name}@127.0.0.1")])
            .args(["--founding-delay", "0"])
            .args(["--port", &port.to_string()])
            .arg("--data")
            .arg(folder.join(&name))
            .arg("--mail-inbox")
            .arg(&self.inbox)
            // Use a separate process group, so that the terminal's Ctrl-C does not reach the nodes.
            // `Fleet::end` stops them instead.
            .process_group(0)
            // The node exits by itself if this process is killed.
            .env("VNODE_LAUNCHER_PID", std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        if let Some(file) = file {
            command.arg("--vnode").arg(file);
        }
        match compile_cache::directory() {
            Some(cache) => command.env("VNODE_COMPILE_CACHE", cache),
            None => command.env_remove("VNODE_COMPILE_CACHE"),
        };
        if let Some(member) = join {
            command.args(["--join", member, "--auto-commit"]);
        }
        let mut child = command.spawn().context("cannot start a node")?;
        let (banner, log) = (child.stdout.take(), child.stderr.take());
        let log = log.map(|log| self.forward_log(log, &name));
        state.nodes.push(Process {
            name: name.clone(),
            child,
            log,
        });
        if let Some(banner) = banner {
            watch_stdout(banner, &name, ready, self.notices.clone());
        }
        Ok(name)
    }

    /// Forwards a node's log lines to stderr as they arrive.
    fn forward_log(&self, log: impl Read + Send + 'static, name: &str) -> JoinHandle<()> {
        let quiet = Arc::clone(&self.quiet);
        let prefix = match self.named {
            true => format!("{name}: "),
            false => String::new(),
        };
        std::thread::spawn(move || {
            let mut log = BufReader::new(log);
            let mut line = Vec::new();
            while log.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
                if !quiet.load(Ordering::Relaxed) {
                    let text = String::from_utf8_lossy(&line);
                    // Ignore errors from a closed stderr.
                    drop(writeln!(std::io::stderr(), "{prefix}{}", text.trim_end()));
                }
                line.clear();
            }
        })
    }

    /// Kills all nodes and deletes their temporary data.
    ///
    /// `gone` may name a node that has already exited. In that case, this method first forwards the
    /// rest of that node's log, and it returns that node's exit status.
    pub(super) fn end(&self, gone: Option<&str>) -> Option<ExitStatus> {
        let mut state = self.state.lock();
        let mut nodes = std::mem::take(&mut state.nodes);
        let gone = nodes
            .iter_mut()
            .find(|node| Some(node.name.as_str()) == gone);
        let status = gone.and_then(Process::wait_for_exit);
        self.quiet.store(true, Ordering::Relaxed);
        drop(state.page_server.take());
        // Draining is needless: the data is temporary, or every acknowledged write is on disk.
        for node in &mut nodes {
            drop(node.child.kill());
        }
        for node in &mut nodes {
            node.wait_for_exit();
        }
        drop(state.data.take());
        status
    }
}

impl Process {
    /// Waits until the process has exited and its whole log has been forwarded.
    fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        let status = self.child.wait().ok();
        if let Some(log) = self.log.take() {
            drop(log.join());
        }
        status
    }
}

/// Reads a node's stdout on a new thread. The thread reports that the node is ready when the
/// startup banner ends, and that the node has exited when stdout closes.
fn watch_stdout(
    banner: impl Read + Send + 'static,
    name: &str,
    ready: Sender<Started>,
    notices: Sender<Notice>,
) {
    let mut node = Started {
        name: name.to_owned(),
        ..Started::default()
    };
    std::thread::spawn(move || {
        for line in BufReader::new(banner).lines().map_while(Result::ok) {
            if node.parse_banner_line(&line) {
                drop(ready.send(node.clone()));
            }
        }
        // Report the node's exit before dropping the `ready` channel. Otherwise the user would see
        // a "not ready" error instead of the exit.
        drop(notices.send(Notice::Ended(node.name)));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_addresses_are_parsed_from_the_startup_banner() {
        let banner = "\
node      node1@127.0.0.1   (new data directory /tmp/x)
guest     hits 0.1.0  sha256 9f2c  vnode:host@0.1.0  2 commands: INCR COUNT
resp      127.0.0.1:7379     try: redis-cli -p 7379 vnode.help
http      http://127.0.0.1:7380   dashboard, /metrics, /v1/openapi.json
peer      127.0.0.1:7381
ready     64/64 vnodes in 12 ms";
        let mut node = Started::default();
        let readiness: Vec<bool> = banner
            .lines()
            .map(|line| node.parse_banner_line(line))
            .collect();
        assert_eq!(readiness, [false, false, false, false, false, true]);
        assert_eq!(node.port(), "7379");
        assert_eq!(node.http, "http://127.0.0.1:7380");
    }
}
