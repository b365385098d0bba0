//! Tests that `host dev` hot-swaps the guest when its source changes, and leaves no processes or
//! files behind when it exits.

mod languages;
mod starters;
mod web;

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tests::resp::{Client, Reply};
use tests::{PATIENCE, arg, command, eventually, finish, guest, root, signal, text};

/// A running `host dev` process with its own temporary directory.
struct Dev {
    child: Child,
    said: Arc<Mutex<String>>,
    temporary: tempfile::TempDir,
}

impl Dev {
    fn start(args: &[&str]) -> Dev {
        let temporary = tempfile::tempdir().expect("a temporary folder can be created");
        let (output, writer) = std::io::pipe().expect("a pipe can be created");
        let child = command()
            .arg("dev")
            .args(args)
            .env("TMPDIR", temporary.path())
            .env("CARGO_TARGET_DIR", target())
            .envs(tests::GUEST_PROFILE)
            // Long timeouts keep the result independent of machine load.
            .env("VNODE_REQUEST_TIMEOUT", "20s")
            .env("VNODE_COMMAND_BUDGET", "10s")
            .stdout(writer.try_clone().expect("the handle can be cloned"))
            .stderr(writer)
            .spawn()
            .expect("the program starts");
        let said = Arc::new(Mutex::new(String::new()));
        let collected = Arc::clone(&said);
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let mut collected = collected.lock().expect("no reader panics");
                collected.push_str(&line);
                collected.push('\n');
            }
        });
        Dev {
            child,
            said,
            temporary,
        }
    }

    fn said(&self) -> String {
        self.said.lock().expect("no reader panics").clone()
    }

    /// Waits until the output contains each of `words` at least `times` times.
    fn await_output(&self, times: usize, words: &[&str]) {
        self.await_output_within(PATIENCE, times, words);
    }

    fn await_output_within(&self, patience: Duration, times: usize, words: &[&str]) {
        let missing = |said: &str| {
            let mut words = words.iter();
            words
                .find(|words| said.matches(**words).count() < times)
                .copied()
        };
        let begin = Instant::now();
        while let Some(words) = missing(&self.said()) {
            assert!(
                begin.elapsed() < patience,
                "no {words:?} in: {}",
                self.said()
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until the nodes are ready, and returns their names and RESP ports.
    fn nodes(&self) -> Vec<(String, u16)> {
        // Allow extra time: the guest's dependencies may need compiling first.
        self.await_output_within(5 * PATIENCE, 1, &["\nready "]);
        let said = self.said();
        let nodes = said.lines().filter_map(|line| {
            let (name, rest) = line.split_once("     redis-cli -p ")?;
            let port = rest.split(' ').next()?.parse().ok()?;
            Some((name.to_owned(), port))
        });
        nodes.collect()
    }

    /// Waits for the process to exit. Asserts that the clients' connections are closed and that no
    /// node data remains.
    fn await_exit_and_cleanup(&mut self, clients: &mut [Client]) -> ExitStatus {
        let status = eventually("`host dev` to exit", || {
            self.child
                .try_wait()
                .expect("the process status is readable")
        });
        for client in clients {
            assert_eq!(client.try_reply(), None);
        }
        let left: Vec<_> = fs::read_dir(self.temporary.path())
            .expect("the directory is readable")
            .collect();
        assert!(left.is_empty(), "{left:?}");
        status
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // Unlike SIGKILL, SIGTERM lets the process wait for its nodes.
            signal("TERM", &self.child.id().to_string());
            drop(self.child.wait());
        }
    }
}

/// The Cargo target directory, shared with the other tests' guests because they have the same
/// dependencies.
fn target() -> PathBuf {
    root().join("target/test-guests")
}

/// Makes the tests that build in [`target`] take turns. Otherwise one test's first build would hold
/// Cargo's lock for minutes, while the other waits for a quick rebuild.
fn exclusive_builds() -> MutexGuard<'static, ()> {
    static BUILDS: Mutex<()> = Mutex::new(());
    BUILDS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Creates a counter guest project.
fn project(folder: &Path, name: &str) -> PathBuf {
    project_from("counter", folder, name)
}

/// Creates a guest project. It uses the repository's lock file, whose dependencies are already
/// compiled.
fn project_from(template: &str, folder: &Path, name: &str) -> PathBuf {
    let made = finish(
        command()
            .current_dir(folder)
            .args(["new", name, "--template", template]),
    );
    assert!(made.status.success(), "{}", text(&made));
    let project = folder.join(name);
    fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock"))
        .expect("the file can be copied");
    project
}

fn client(port: u16) -> Client {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the node accepts connections");
    stream
        .set_read_timeout(Some(PATIENCE))
        .expect("a timeout can be set");
    Client::new(stream)
}

/// The node's process id.
fn process(client: &mut Client) -> String {
    let info = client.run("INFO server").text();
    let process = info
        .lines()
        .find_map(|line| line.strip_prefix("process_id:"));
    process.expect("INFO includes process_id").trim().to_owned()
}

/// Waits until `COUNT key` returns `wanted`, which identifies the guest version.
fn await_count(client: &mut Client, key: &str, wanted: i64) {
    eventually(&format!("{key} to be {wanted}"), || {
        let reply = client.run(&format!("COUNT {key}"));
        (reply == Reply::Int(wanted)).then_some(())
    });
}

#[test]
fn host_dev_rebuilds_a_changed_guest_and_swaps_it_in_on_every_node() {
    let _builds = exclusive_builds();
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let project = project(folder.path(), "watched");
    let source = project.join("src/lib.rs");
    let first = fs::read_to_string(&source).expect("the file is readable");
    let mut dev = Dev::start(&[arg(&project), "--port", "0", "--nodes", "2"]);
    let found = dev.nodes();
    let names: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["node1", "node2"]);
    let mut clients: Vec<Client> = found.iter().map(|(_, port)| client(*port)).collect();
    let [one, other] = &mut clients[..] else {
        panic!("expected two nodes");
    };
    assert_eq!(one.run("INCR a"), Reply::Int(1));
    assert_eq!(other.run("COUNT a"), Reply::Int(1));

    // Edit the guest's source without changing its version number. The new `COUNT` adds 1000 to its
    // result, returns an error for one key and panics on another.
    let counted = "\"COUNT\" => Ok(Reply::int(count))";
    assert!(first.contains(counted), "{first}");
    let answer = "\"COUNT\" if key == b\"no\" => Err(Error::overflow()),
            \"COUNT\" => { if key == b\"boom\" { divide(count) } Ok(Reply::int(count + 1000)) }";
    let divide =
        "#[inline(never)]\nfn divide(by: i64) {\n    assert!(by > 0, \"by nothing\");\n}\n";
    let second = format!("{}\n{divide}", first.replace(counted, answer));
    fs::write(&source, &second).expect("the source is written");
    await_count(one, "a", 1001);
    await_count(other, "a", 1001);
    dev.await_output(1, &["src/lib.rs changed", "reloaded in "]);
    let refused = one.run("COUNT no");
    assert!(refused.is_error("ERR"), "{refused:?}");
    let words = refused.text();
    dev.await_output(
        1,
        &["version=", "command=COUNT", &format!("refused: {words}")],
    );
    let failed = one.run("COUNT boom");
    assert!(failed.is_error("GUESTTRAP"), "{failed:?}");
    let line = second
        .lines()
        .position(|line| line.contains("assert!"))
        .expect("the source has an assert! line")
        + 1;
    dev.await_output(
        1,
        &[
            &format!("panicked at src/lib.rs:{line}:"),
            "by nothing",
            &format!("watched::divide (watched/src/lib.rs:{line}) < "),
        ],
    );

    // After a compile error the previous version keeps serving.
    fs::write(&source, format!("{second}oops")).expect("the source is written");
    dev.await_output(
        1,
        &[
            "--> src/lib.rs:",
            "the guest was not reloaded; the previous version keeps serving",
        ],
    );
    assert_eq!(one.run("COUNT a"), Reply::Int(1001));
    fs::write(&source, second.replace("1000", "2000")).expect("the source is written");
    await_count(other, "a", 2001);
    dev.await_output(2, &["reloaded in "]);

    signal("INT", &dev.child.id().to_string());
    let status = dev.await_exit_and_cleanup(&mut clients);
    assert_eq!(status.code(), Some(0), "{}", dev.said());
}

#[test]
fn host_dev_watches_a_component_file_and_exits_when_a_node_crashes() {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let file = folder.path().join("mine.wasm");
    fs::copy(guest("counter"), &file).expect("the file can be copied");
    let mut dev = Dev::start(&[arg(&file), "--port", "0"]);
    let found = dev.nodes();
    let (name, port) = found.first().expect("the output lists a node");
    assert_eq!((name.as_str(), found.len()), ("node1", 1));
    let mut client = client(*port);
    assert_eq!(client.run("INCR a"), Reply::Int(1));
    let node = process(&mut client);

    // Overwrite the watched file with the component of another service. `host dev` must not accept
    // it as a new version.
    fs::copy(guest("kv"), &file).expect("the file can be copied");
    dev.await_output(
        1,
        &[
            "mine.wasm changed",
            "service name kv, but the service is named counter",
            "not reloaded",
        ],
    );
    assert_eq!(client.run("INCR a"), Reply::Int(2));
    fs::copy(guest("counter"), &file).expect("the file can be copied");
    dev.await_output(1, &["the component has not changed"]);

    signal("KILL", &node);
    let status = dev.await_exit_and_cleanup(&mut [client]);
    assert_eq!(status.code(), Some(1));
    dev.await_output(
        1,
        &["error: node1 exited unexpectedly: signal: 9", "\n  next: "],
    );
}

#[test]
fn the_nodes_of_host_dev_exit_when_it_is_killed() {
    let dev = Dev::start(&[arg(&guest("counter")), "--port", "0"]);
    let port = dev.nodes()[0].1;
    assert_eq!(client(port).run("INCR a"), Reply::Int(1));
    signal("KILL", &dev.child.id().to_string());
    eventually("the node to free its port", || {
        TcpStream::connect(("127.0.0.1", port)).err()
    });
}

#[test]
fn a_program_whose_launcher_has_exited_does_not_start() {
    let mut launcher = Command::new("cat");
    let mut launcher = launcher.stdin(Stdio::piped()).spawn().expect("cat starts");
    let mut docs = command();
    docs.arg("docs")
        .env("VNODE_LAUNCHER_PID", launcher.id().to_string());
    let inherited = finish(&mut docs);
    assert!(inherited.status.success(), "{}", text(&inherited));

    // Waiting closes the input of `cat`.
    launcher.wait().expect("cat exits");
    let orphaned = finish(&mut docs);
    assert_eq!(orphaned.status.code(), Some(1));
    assert!(text(&orphaned).contains("the launcher of this program"));
}

#[test]
fn host_dev_reports_why_a_node_cannot_start() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let port = taken
        .local_addr()
        .expect("the listener has an address")
        .port();
    let file = guest("counter");
    let mut dev = Dev::start(&[arg(&file), "--port", &port.to_string()]);
    let status = dev.await_exit_and_cleanup(&mut []);
    assert_eq!(status.code(), Some(1));
    let port = format!("127.0.0.1:{port}");
    dev.await_output(
        1,
        &[
            &port,
            "in use",
            "error: node1 exited unexpectedly: exit status: 1",
        ],
    );
}

#[test]
fn host_dev_refuses_invalid_arguments_before_any_node_starts() {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let empty = arg(&folder.path()).to_owned();
    for args in [
        &[empty.as_str()][..],
        &["missing.wasm"],
        &[&empty, "--nodes", "0"],
        &[arg(&guest("counter")), "--nodes", "3", "--port", "65520"],
    ] {
        let mut dev = Dev::start(args);
        let status = dev.await_exit_and_cleanup(&mut []);
        assert_eq!(status.code(), Some(2), "{args:?}: {}", dev.said());
        dev.await_output(1, &["error: "]);
    }
}
