//! Unmodified Redis client libraries keep working when a primary is killed. The scenarios are in
//! `tests/libraries/`.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tests::{Cluster, Node, eventually, finish, root, text};

use super::{sharded, single};

/// Scenarios whose transactions or scripts span several keys, and so need single placement.
const ACROSS_KEYS: [&str; 5] = [
    "django-cache",
    "pipeline",
    "bullmq",
    "rq",
    "django-channels",
];
const WITHIN_KEYS: [&str; 7] = [
    "rate-limiter",
    "django-sessions",
    "flask-session",
    "express-session",
    "watch",
    "huey",
    "celery",
];

/// A running scenario. Dropping it kills the process.
struct Scenario {
    name: &'static str,
    child: Child,
    log: PathBuf,
}

impl Scenario {
    fn start(name: &'static str, cluster: &Cluster, node: &Node) -> Scenario {
        let (scripts, installed) = (
            root().join("tests/libraries"),
            root().join("target/libraries"),
        );
        let (mut command, for_node) = (Command::new("node"), scripts.join(format!("{name}.cjs")));
        if for_node.exists() {
            command.arg(for_node);
            command.env("NODE_PATH", installed.join("node_modules"));
        } else {
            command = Command::new(installed.join("venv/bin/python"));
            command.arg(scripts.join("run.py")).arg(name);
            command.env("PYTHONPYCACHEPREFIX", installed.join("pycache"));
        }
        let log = cluster.folder().join(name);
        let file = File::create(&log).unwrap();
        command.arg(format!("redis://{}", node.resp));
        command
            .stdin(Stdio::piped())
            .stderr(file.try_clone().unwrap());
        let child = command.stdout(file).spawn().unwrap();
        Scenario { name, child, log }
    }

    fn printed(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    fn await_ready(&mut self) {
        eventually(self.name, || {
            let (status, printed) = (self.child.try_wait().unwrap(), self.printed());
            assert_eq!(status, None, "{}:\n{printed}", self.name);
            printed.lines().any(|line| line == "ready").then_some(())
        });
    }

    fn await_success(&mut self) {
        let status = eventually(self.name, || self.child.try_wait().unwrap());
        let printed = self.printed();
        let result = printed.lines().find(|line| line.contains(" steps kept"));
        let result = result.filter(|_| status.success());
        let result = result.unwrap_or_else(|| panic!("{}: {status}\n{printed}", self.name));
        println!("{}: {result}", self.name);
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        // Ignore errors, because the process may already have exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn survive_a_kill(mut cluster: Cluster, names: &[&'static str]) {
    let installed = finish(&mut Command::new(root().join("tests/libraries/install.sh")));
    assert!(installed.status.success(), "{}", text(&installed));
    let victim = super::primary(&cluster, "huey.redis.parked");
    let survivor = cluster.node(victim % 3 + 1);
    let start = |name: &&'static str| Scenario::start(name, &cluster, survivor);
    let mut scenarios: Vec<Scenario> = names.iter().map(start).collect();
    scenarios.iter_mut().for_each(Scenario::await_ready);
    cluster.kill(victim);
    for scenario in &mut scenarios {
        drop(scenario.child.stdin.take());
    }
    scenarios.iter_mut().for_each(Scenario::await_success);
}

#[test]
#[ignore = "soak"]
fn client_libraries_survive_a_primary_crash_in_an_unsharded_service() {
    survive_a_kill(single(3), &[&ACROSS_KEYS[..], &WITHIN_KEYS].concat());
}

#[test]
#[ignore = "soak"]
fn client_libraries_survive_a_primary_crash_with_sharded_placement() {
    survive_a_kill(sharded(3), &WITHIN_KEYS);
}
