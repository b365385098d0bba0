//! Starts PostgreSQL, whose defaults sync every commit, and runs its client programs.

use std::process::Command;

use tests::Starter;

use crate::system::{Process, output, program};

const PACKAGE: &str = "conda-forge's postgresql";

/// A primary and its standbys.
pub(crate) struct Postgres {
    pub(crate) port: String,
    pub(crate) processes: Vec<Process>,
}

/// Starts a server on the directory that the command `create` makes.
fn server(create: &str, port: u16) -> Process {
    let flags =
        "-c unix_socket_directories= -c dynamic_shared_memory_type=mmap -c shared_buffers=1GB";
    let script = format!("{create} -U postgres -D data && exec postgres -D data -p {port} {flags}");
    drop(program("initdb", PACKAGE));
    // PostgreSQL refuses to run as root, which no process is in a new user namespace.
    let mut command = Command::new("env");
    if output(Command::new("id").arg("-u")).trim() == "0" {
        command.args(["unshare", "--user"]);
    }
    let mut process = Process::start(command.args(["sh", "-c", &script]));
    process.await_log(|log| log.contains("ready to accept"));
    process
}

impl Postgres {
    /// Starts a new database. A commit returns once all `copies` have synced it.
    pub(crate) fn start(copies: usize) -> Postgres {
        let port = Starter::reserve_ports();
        let mut processes = vec![server("initdb", port)];
        let clone = format!("pg_basebackup -h 127.0.0.1 -p {port} -c fast -R");
        processes.extend((1..copies).map(|_| server(&clone, Starter::reserve_ports())));
        let port = port.to_string();
        let database = Postgres { port, processes };
        if copies > 1 {
            database.await_standbys(&(copies - 1).to_string());
        }
        database
    }

    fn await_standbys(&self, count: &str) {
        self.query(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{count} (*)'"
        ));
        self.query("SELECT pg_reload_conf()");
        let synchronous = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
        tests::eventually("the standbys", || {
            (self.query(synchronous) == count).then_some(())
        });
    }

    /// A program such as `psql`, connected to the primary.
    pub(crate) fn client(&self, name: &str) -> Command {
        let mut command = program(name, PACKAGE);
        command.args(["-h", "127.0.0.1", "-p", &self.port, "-U", "postgres"]);
        command.env("PGDATABASE", "postgres");
        command
    }

    pub(crate) fn query(&self, sql: &str) -> String {
        output(self.client("psql").args(["-XAtc", sql]))
            .trim()
            .into()
    }
}
