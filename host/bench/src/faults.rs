//! What goes wrong on purpose while a run lasts: `10s:kill node2`.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::str::FromStr;
use std::time::Duration;

use super::client::{self, Dialer, NodeFacts};

/// Longest wait for a node to say which process it is: it may be stopped.
const ANSWER: Duration = Duration::from_millis(200);

/// One thing that is done at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// From the start of the run.
    pub at: Duration,
    /// What is done.
    pub action: Action,
}

/// What is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A signal to a node of this machine: `KILL`, `STOP` or `CONT`.
    Signal(&'static str, String),
    /// A line for the shell, which the run does not wait for.
    Run(String),
}

/// What was done, and when.
#[derive(Debug)]
pub struct Mark {
    /// From the start of the run.
    pub at: Duration,
    /// As on the graphs.
    pub label: String,
    /// Why it did not work.
    pub error: Option<String>,
    /// The command that was started.
    pub(crate) command: Option<Child>,
}

impl Mark {
    /// Whether its command has failed by now; `error` says how then.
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

/// The grammar, for errors.
const FORM: &str = "write it as TIME:kill NODE, TIME:stop NODE, TIME:cont NODE or TIME:run COMMAND, such as \"10s:kill node2\"";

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
            return Err(wrong("the node or command is missing"));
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
    /// In a few words.
    pub fn label(&self) -> String {
        match &self.action {
            Action::Signal(signal, node) => format!("{} {node}", signal.to_lowercase()),
            Action::Run(line) => line.clone(),
        }
    }

    /// Whether it has a node go on that was stopped.
    pub(super) fn resumes(&self) -> bool {
        matches!(self.action, Action::Signal("CONT", _))
    }

    /// Whether it can be done to these nodes.
    ///
    /// # Errors
    /// Why not.
    pub(super) fn check(&self, nodes: &mut [NodeFacts]) -> Result<(), String> {
        match &self.action {
            Action::Signal(_, node) => process(find(nodes, node)?).map(drop),
            Action::Run(_) => Ok(()),
        }
    }

    /// Does it, `at` that time of the run.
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

/// The node that is meant: by its name, by what stands before its `@`, or by its address.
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
            "{wanted:?} may be any of several nodes; write the whole name"
        )),
    }
}

/// The process of a node, which has to be the one that takes its clients: the number that the node gives may be one of another
/// machine behind a forwarded port, or of a process that has ended.
fn process(node: &NodeFacts) -> Result<u32, String> {
    let address = node.address;
    let process = node.process_id.ok_or_else(|| {
        format!("{address} does not run on this machine, so no signal reaches it")
    })?;
    match listens(process, address.port()) {
        true => Ok(process),
        false => Err(format!(
            "process {process} of this machine does not listen at {address}, so it is not the node"
        )),
    }
}

/// Whether the process has a socket that takes connections at the port. Where the system does not say, it is believed.
fn listens(process: u32, port: u16) -> bool {
    if !cfg!(target_os = "linux") {
        return true;
    }
    let end = format!(":{port:04X}");
    let mut sockets = Vec::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        for line in std::fs::read_to_string(table).unwrap_or_default().lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            // 0A is a socket that listens; its number is the tenth word.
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
    // Since the start it may have become another process. One that is stopped does not answer, and is still the same.
    if signal != "CONT"
        && let Ok(now) = client::facts(dialer, node.address, ANSWER)
    {
        node.process_id = now.process_id;
    }
    let output = Command::new("kill")
        .args([&format!("-{signal}"), &process(node)?.to_string()])
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| format!("kill does not run: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// In a group of its own: Ctrl-C ends the run and not what was started.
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
        .map_err(|error| format!("sh does not run: {error}"))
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
    fn a_fault_is_a_time_and_what_is_done() {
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
    fn what_is_no_fault_is_refused_with_the_form() {
        for (text, why) in [
            ("kill node2", "the time is missing"),
            ("soon:kill a", "\"soon\" is not a valid time"),
            ("1s:kill", "node or command is missing"),
            ("1s:run ", "node or command is missing"),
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
    fn a_node_is_found_by_name_short_name_or_address() {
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
        assert!(error.contains("any of several nodes"), "{error}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_the_process_that_takes_the_clients_gets_a_signal() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(
            process(&node("a", address, Some(std::process::id()))),
            Ok(std::process::id())
        );
        let far = process(&node("a", address, None)).unwrap_err();
        assert!(far.contains("does not run on this machine"), "{far}");
        // It ends with its input.
        let mut other = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut nodes = [node("a", address, Some(other.id()))];
        for line in ["0s:kill a", "0s:stop a", "0s:cont a"] {
            let fault: Fault = line.parse().unwrap();
            let error = fault
                .act(Duration::ZERO, &mut nodes, &Dialer::default())
                .error
                .unwrap();
            assert!(error.contains("does not listen at 127.0.0.1:"), "{error}");
        }
        assert!(other.wait().unwrap().success());
    }

    #[test]
    fn a_command_that_fails_is_told() {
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
