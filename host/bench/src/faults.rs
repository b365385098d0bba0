//! Faults injected during a run, such as `10s:kill node2`.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::str::FromStr;
use std::time::Duration;

use super::client::{self, Dialer, NodeFacts};

/// Timeout for querying a node's process id. It is short, because the node may be suspended by
/// SIGSTOP.
const INFO_TIMEOUT: Duration = Duration::from_millis(200);

/// A fault scheduled for a point in the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// When to inject the fault, measured from the start of the run.
    pub at: Duration,
    /// The action that injects the fault.
    pub action: Action,
}

/// What a fault does: send a signal to a node, or run a shell command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Sends `KILL`, `STOP` or `CONT` to a node on this machine.
    Signal(&'static str, String),
    /// Starts a shell command without waiting for it.
    Run(String),
}

/// The record of an injected fault.
#[derive(Debug)]
pub struct Mark {
    /// When the fault was injected, measured from the start of the run.
    pub at: Duration,
    /// The label shown on the graphs.
    pub label: String,
    /// The error, if the injection failed.
    pub error: Option<String>,
    /// The child process, if the fault runs a shell command.
    pub(crate) command: Option<Child>,
}

impl Mark {
    /// Checks whether the fault's shell command has exited with a failure, and records that in
    /// `error`.
    pub(super) fn has_failed(&mut self) -> bool {
        let ended = self
            .command
            .as_mut()
            .and_then(|child| child.try_wait().ok());
        let failed = ended.flatten().filter(|status| !status.success());
        if let Some(status) = failed {
            self.error = Some(status.to_string());
        }
        failed.is_some()
    }
}

/// The syntax hint for parse errors.
const FORM: &str = "write the fault as TIME:kill NODE, TIME:stop NODE, TIME:cont NODE or TIME:run COMMAND, such \
     as \"10s:kill node2\"";

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| format!("{why}; {FORM}");
        let (time, action) = text
            .split_once(':')
            .ok_or_else(|| wrong("the time is missing"))?;
        let at = vnode_config::duration::parse(time.trim())
            .map_err(|error| wrong(&format!("{time:?} is not a valid time: {error}")))?;
        let (word, rest) = action
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or((action.trim(), ""));
        let rest = rest.trim().to_owned();
        if rest.is_empty() {
            return Err(wrong("the fault does not specify a node or a command"));
        }
        let action = match word {
            "kill" => Action::Signal("KILL", rest),
            "stop" => Action::Signal("STOP", rest),
            "cont" => Action::Signal("CONT", rest),
            "run" => Action::Run(rest),
            _ => return Err(wrong(&format!("{word:?} is not a known action"))),
        };
        Ok(Self { at, action })
    }
}

impl Fault {
    /// A short label, such as `kill node2`.
    pub fn label(&self) -> String {
        match &self.action {
            Action::Signal(signal, node) => format!("{} {node}", signal.to_lowercase()),
            Action::Run(line) => line.clone(),
        }
    }

    /// Whether this fault sends `CONT` to resume a suspended node.
    pub(super) fn resumes(&self) -> bool {
        matches!(self.action, Action::Signal("CONT", _))
    }

    /// Checks that the fault can be injected into these nodes.
    ///
    /// # Errors
    /// Fails if the target is unknown, ambiguous or not a local process.
    pub(super) fn check(&self, nodes: &mut [NodeFacts]) -> Result<(), String> {
        match &self.action {
            Action::Signal(_, node) => process(find(nodes, node)?).map(drop),
            Action::Run(_) => Ok(()),
        }
    }

    /// Injects the fault, and records it at time `at`.
    pub(super) fn act(&self, at: Duration, nodes: &mut [NodeFacts], dialer: &Dialer) -> Mark {
        let done = match &self.action {
            Action::Signal(signal, node) => {
                find(nodes, node).and_then(|node| send(signal, node, dialer).map(|()| None))
            }
            Action::Run(line) => start(line).map(Some),
        };
        let (command, error) = match done {
            Ok(command) => (command, None),
            Err(error) => (None, Some(error)),
        };
        Mark {
            at,
            label: self.label(),
            error,
            command,
        }
    }
}

/// Finds a node by its name, the part of its name before `@`, or its address.
fn find<'a>(nodes: &'a mut [NodeFacts], wanted: &str) -> Result<&'a mut NodeFacts, String> {
    let name = |node: &NodeFacts| {
        node.name
            .clone()
            .unwrap_or_else(|| node.address.to_string())
    };
    let names: Vec<String> = nodes.iter().map(name).collect();
    let mut found = nodes.iter_mut().filter(|node| {
        let name = node.name.as_deref().unwrap_or_default();
        let short = name.split('@').next().unwrap_or_default();
        let is_named = wanted == name || (!short.is_empty() && wanted == short);
        is_named || wanted == node.address.to_string()
    });
    match (found.next(), found.next()) {
        (Some(node), None) => Ok(node),
        (None, _) => Err(format!(
            "there is no node {wanted:?} among {}",
            names.join(", ")
        )),
        _ => Err(format!(
            "{wanted:?} matches several nodes; use the full name"
        )),
    }
}

/// Returns a node's process id, after checking that the process listens on the node's port. The
/// check is needed because the id that the node reported may be stale, or may belong to another
/// machine behind a forwarded port.
fn process(node: &NodeFacts) -> Result<u32, String> {
    let address = node.address;
    let process = node.process_id.ok_or_else(|| {
        format!(
            "the node at {address} does not run on this machine, so the benchmark cannot send \
                 it a signal"
        )
    })?;
    match listens(process, address.port()) {
        true => Ok(process),
        false => Err(format!(
            "local process {process} is not the node's process, because it is not listening on \
             {address}"
        )),
    }
}

/// Whether the process has a listening socket on `port`. Always true on systems other than Linux.
fn listens(process: u32, port: u16) -> bool {
    if !cfg!(target_os = "linux") {
        return true;
    }
    let end = format!(":{port:04X}");
    let mut sockets = Vec::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        for line in std::fs::read_to_string(table).unwrap_or_default().lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            // State 0A is LISTEN, and the tenth field is the socket's inode.
            if let [_, local, _, "0A", _, _, _, _, _, socket, ..] = words.as_slice()
                && local.ends_with(&end)
            {
                sockets.push(PathBuf::from(format!("socket:[{socket}]")));
            }
        }
    }
    let files = std::fs::read_dir(format!("/proc/{process}/fd"));
    let mut links = files
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|file| std::fs::read_link(file.path()).ok());
    links.any(|link| sockets.contains(&link))
}

fn send(signal: &str, node: &mut NodeFacts, dialer: &Dialer) -> Result<(), String> {
    // Query the process id again, since the node may have restarted. Skip this for `CONT`, because
    // a suspended node cannot reply and its id has not changed.
    if signal != "CONT"
        && let Ok(now) = client::facts(dialer, node.address, INFO_TIMEOUT)
    {
        node.process_id = now.process_id;
    }
    let output = Command::new("kill")
        .args([&format!("-{signal}"), &process(node)?.to_string()])
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| format!("cannot run kill: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// Starts a shell command in its own process group, so that Ctrl-C stops only the benchmark.
fn start(line: &str) -> Result<Child, String> {
    let mut command = Command::new("sh");
    command
        .args(["-c", line])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command
        .spawn()
        .map_err(|error| format!("cannot run sh: {error}"))
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener};

    use super::*;

    fn node(name: &str, address: SocketAddr, process_id: Option<u32>) -> NodeFacts {
        NodeFacts {
            address,
            name: Some(format!("{name}@test")),
            version: None,
            process_id,
        }
    }

    #[test]
    fn fault_specification_is_parsed_into_a_time_and_an_action() {
        let signal = |signal, node: &str| Action::Signal(signal, node.into());
        for (text, seconds, action, label) in [
            ("10s:kill node2", 10, signal("KILL", "node2"), "kill node2"),
            (
                "1m 5s: stop  a@b:1 ",
                65,
                signal("STOP", "a@b:1"),
                "stop a@b:1",
            ),
            ("0s:cont a", 0, signal("CONT", "a"), "cont a"),
            (
                "3s:run host --vnode kv &",
                3,
                Action::Run("host --vnode kv &".into()),
                "host --vnode kv &",
            ),
        ] {
            let fault: Fault = text.parse().unwrap();
            assert_eq!(
                fault,
                Fault {
                    at: Duration::from_secs(seconds),
                    action
                },
                "{text}"
            );
            assert_eq!(fault.label(), label);
        }
    }

    #[test]
    fn error_for_an_invalid_fault_specification_shows_the_expected_syntax() {
        for (text, why) in [
            ("kill node2", "the time is missing"),
            ("soon:kill a", "\"soon\" is not a valid time"),
            ("1s:kill", "does not specify a node or a command"),
            ("1s:run ", "does not specify a node or a command"),
            ("1s:hug a", "\"hug\" is not a known action"),
            ("", "the time is missing"),
        ] {
            let error = text.parse::<Fault>().unwrap_err();
            assert!(
                error.contains(why) && error.contains("10s:kill node2"),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn fault_target_node_is_found_by_full_name_short_name_or_address() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let mut nodes = [node("a", at(1), None), node("b", at(2), None)];
        for wanted in ["b", "b@test", "127.0.0.1:2"] {
            let found = find(&mut nodes, wanted).unwrap();
            assert_eq!(found.address, at(2), "{wanted}");
        }
        assert_eq!(
            find(&mut nodes, "c").unwrap_err(),
            "there is no node \"c\" among a@test, b@test"
        );
        let mut twins = [node("a", at(1), None), node("a", at(2), None)];
        let error = find(&mut twins, "a").unwrap_err();
        assert!(error.contains("matches several nodes"), "{error}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn fault_injection_signals_a_process_only_if_it_listens_on_the_nodes_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(
            process(&node("a", address, Some(std::process::id()))),
            Ok(std::process::id())
        );
        let far = process(&node("a", address, None)).unwrap_err();
        assert!(far.contains("does not run on this machine"), "{far}");
        // Use `cat` as an unrelated process, because it keeps running until its stdin is closed.
        let mut other = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut nodes = [node("a", address, Some(other.id()))];
        for line in ["0s:kill a", "0s:stop a", "0s:cont a"] {
            let fault: Fault = line.parse().unwrap();
            let error = fault
                .act(Duration::ZERO, &mut nodes, &Dialer::default())
                .error
                .unwrap();
            assert!(error.contains("is not listening on 127.0.0.1:"), "{error}");
        }
        assert!(other.wait().unwrap().success());
    }

    #[test]
    fn failure_of_a_fault_injection_shell_command_is_reported() {
        for (line, error) in [
            ("0s:run exit 7", Some("exit status: 7")),
            ("0s:run true", None),
        ] {
            let fault: Fault = line.parse().unwrap();
            let mut mark = fault.act(Duration::ZERO, &mut [], &Dialer::default());
            assert_eq!(mark.error, None);
            mark.command.as_mut().unwrap().wait().unwrap();
            assert_eq!(mark.has_failed(), error.is_some());
            assert_eq!(mark.error.as_deref(), error);
        }
    }
}
