//! Starts the systems that the host is compared with. Their code is in `host/benches`.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tests::Starter;
use tests::resp::{Client, Reply};
use tests::site::Site;

use crate::load::Target;
use crate::postgres::Postgres;
use crate::system::{Process, output, program};
use crate::wire::Protocol;

/// A running system that the host is benchmarked against. Its first process serves the clients.
pub(crate) struct Peer {
    protocol: Protocol,
    address: SocketAddr,
    processes: Vec<Process>,
}

/// A free address on loopback.
fn address() -> SocketAddr {
    ([127, 0, 0, 1], Starter::reserve_ports()).into()
}

fn source(name: &str) -> PathBuf {
    tests::root().join("host/benches/wallet").join(name)
}

/// Starts a process, and waits until it has logged `ready`.
fn start(command: &mut Command, ready: &str) -> Process {
    let mut process = Process::start(command);
    process.await_log(|log| log.contains(ready));
    process
}

/// Sends a POST request, and returns its JSON response if it succeeds.
fn post(address: SocketAddr, path: &str, body: &str) -> Option<Value> {
    let config = ureq::Agent::config_builder()
        .proxy(None)
        .timeout_global(Some(tests::PATIENCE));
    let request = config
        .build()
        .new_agent()
        .post(format!("http://{address}{path}"));
    request
        .content_type("application/json")
        .send(body)
        .ok()?
        .body_mut()
        .read_json()
        .ok()
}

/// Installs the npm packages of `manifest` in `folder`, if they have changed.
fn npm_install(manifest: &Path, folder: &Path) {
    let wanted = std::fs::read(manifest).expect("a manifest");
    if std::fs::read(folder.join("installed.json")).ok().as_ref() != Some(&wanted) {
        std::fs::create_dir_all(folder).expect("a folder");
        std::fs::write(folder.join("package.json"), &wanted).expect("a manifest");
        let install = "install --ignore-scripts --no-audit --no-fund --no-package-lock --prefix";
        output(
            program("npm", "Node.js 26")
                .args(install.split(' '))
                .arg(folder),
        );
        std::fs::write(folder.join("installed.json"), wanted).expect("a manifest");
    }
}

fn node() -> Command {
    program("node", "Node.js 26")
}

/// Runs `count` BullMQ jobs through a server, and returns their rate. BullMQ is installed in
/// `folder`.
pub(crate) fn bullmq_jobs(folder: &Path, server: SocketAddr, count: u64) -> f64 {
    let sources = tests::root().join("host/benches/bullmq");
    npm_install(&sources.join("package.json"), folder);
    tests::copy(&sources, folder);
    let mut node = node();
    node.arg(folder.join("jobs.mjs"))
        .args([server.port().to_string(), count.to_string()]);
    output(&mut node).trim().parse().expect("a rate")
}

/// Installs the wallet's npm packages in `folder`, and returns one of their binaries.
fn npm_binary(folder: &Path, name: &str) -> Command {
    npm_install(&source("package.json"), folder);
    // Run the binary from the platform-specific npm package directly, bypassing the launcher
    // script.
    let pattern = format!("*-linux-*/bin/{name}");
    Command::new(output(Command::new("find").arg(folder).args(["-path", &pattern])).trim())
}

impl Peer {
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn target(&self, template: &str) -> Target {
        Target::new(self.protocol, self.address, template)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.processes[0].pid()
    }

    pub(crate) fn site(&self) -> Site {
        Site::at(&format!("http://{}", self.address))
    }

    /// The proportional set size of its processes and of their children, in MiB.
    pub(crate) fn memory(&self) -> f64 {
        self.processes.iter().map(Process::memory).sum()
    }

    /// The size of its files, in MiB.
    pub(crate) fn disk(&self) -> f64 {
        self.processes.iter().map(Process::disk).sum()
    }

    /// Starts Valkey with an append-only file. If `copies` is above 1, the additional copies are
    /// asynchronous replicas.
    pub(crate) fn valkey(copies: usize, appendfsync: &str) -> Peer {
        let server = |at: SocketAddr| {
            let mut command = program("valkey-server", "conda-forge's valkey-server");
            command.args([
                "--bind",
                "127.0.0.1",
                "--port",
                &at.port().to_string(),
                "--save",
                "",
            ]);
            command.args(["--appendonly", "yes", "--appendfsync", appendfsync]);
            command.args(["--repl-diskless-sync-delay", "0"]);
            command
        };
        let primary = address();
        let mut processes = vec![start(&mut server(primary), "Ready to accept")];
        let follow = ["--replicaof", "127.0.0.1", &primary.port().to_string()];
        for _ in 1..copies {
            processes.push(start(
                server(address()).args(follow),
                "sync: Finished with success",
            ));
        }
        let functions = std::fs::read_to_string(source("valkey.lua")).expect("the functions");
        let mut client = Client::new(TcpStream::connect(primary).expect("a connection"));
        assert_eq!(
            client.call(&["FUNCTION", "LOAD", &functions]),
            Reply::from("wallet")
        );
        Peer {
            protocol: Protocol::Resp,
            address: primary,
            processes,
        }
    }

    /// Starts `copies` Tarantool servers. A write is acknowledged once all of them have synced it.
    pub(crate) fn tarantool(copies: usize) -> Peer {
        let addresses = Vec::from_iter((0..copies).map(|_| address()));
        let server = |at: &SocketAddr| {
            let mut command = program("tarantool", "Debian's tarantool");
            let args = [at.to_string(), addresses[0].to_string(), copies.to_string()];
            start(
                command.arg(source("tarantool.lua")).args(args),
                "wallet: started",
            )
        };
        let mut processes = Vec::from_iter(addresses.iter().map(server));
        processes[0].await_log(|log| log.contains("wallet: replicated"));
        Peer {
            protocol: Protocol::Iproto,
            address: addresses[0],
            processes,
        }
    }

    /// One SeaweedFS server, addressed through its filer.
    pub(crate) fn seaweedfs() -> Peer {
        output(&mut Command::new(
            tests::root().join("tests/install-seaweedfs.sh"),
        ));
        let mut weed = Command::new(tests::root().join("target/seaweedfs/bin/weed"));
        let flags = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
                     -master.volumeSizeLimitMB=1024 -filer -filer.localSocket=filer.sock";
        weed.env_clear().args(flags.split(' '));
        let [_, _, filer] = ["master", "volume", "filer"].map(|part| {
            let (http, grpc) = (address(), address());
            weed.arg(format!("-{part}.port={}", http.port()));
            weed.arg(format!("-{part}.port.grpc={}", grpc.port()));
            http
        });
        let (processes, site) = (
            vec![Process::start(&mut weed)],
            Site::at(&format!("http://{filer}")),
        );
        // The first upload creates the volumes.
        tests::eventually("SeaweedFS to store a file", || {
            site.try_send("PUT /first", "x")
                .filter(|answer| answer.status == 201)
        });
        Peer {
            protocol: Protocol::Http,
            address: filer,
            processes,
        }
    }

    /// Three members of etcd with default settings. Clients talk to the leader.
    pub(crate) fn etcd() -> Peer {
        let members = [0, 1, 2].map(|number| (number, address(), address()));
        let cluster = members
            .map(|(number, peer, _)| format!("e{number}=http://{peer}"))
            .join(",");
        let mut processes = Vec::from(members.map(|(number, peer, client)| {
            let flags = format!(
                "--name e{number} --initial-cluster {cluster} --listen-peer-urls http://{peer} \
                 --initial-advertise-peer-urls http://{peer} --listen-client-urls http://{client} \
                 --advertise-client-urls http://{client}"
            );
            Process::start(program("etcd", "Debian's etcd-server").args(flags.split(' ')))
        }));
        processes[0].await_log(|log| log.contains("ready to serve client requests"));
        let leads = |client: &SocketAddr| {
            let status = post(*client, "/v3/maintenance/status", "{}");
            status.is_some_and(|status| status["leader"] == status["header"]["member_id"])
        };
        let leader = || members.map(|member| member.2).into_iter().find(leads);
        let address = tests::eventually("etcd to elect a leader", leader);
        Peer {
            protocol: Protocol::Http,
            address,
            processes,
        }
    }

    /// Starts Conduit in Node.js and PostgreSQL, installed in `folder`, with the data of the sizes
    /// that `server.js` takes. Also returns the reader's token.
    pub(crate) fn conduit(folder: &Path, sizes: [u64; 3]) -> (Peer, String) {
        let sources = tests::root().join("host/benches/conduit");
        npm_install(&sources.join("package.json"), folder);
        tests::copy(&sources, folder);
        let (address, database) = (address(), Postgres::start(1));
        let mut node = node();
        node.arg(folder.join("server.js"))
            .args([address.port().to_string(), database.port]);
        let server = start(node.args(sizes.map(|size| size.to_string())), "\nready");
        let log = server.read("log");
        let token = log.lines().find_map(|line| line.strip_prefix("token "));
        let peer = Peer {
            protocol: Protocol::Http,
            address,
            processes: [server].into_iter().chain(database.processes).collect(),
        };
        (peer, token.expect("a token").into())
    }

    /// Starts a benchmark's application on Fastify and SQLite, which are installed in `folder`.
    pub(crate) fn on_node(name: &str, folder: &Path) -> Peer {
        Peer::on_fastify(&format!("{name}/node"), folder, None, Vec::new())
    }

    /// Starts vector search on Fastify, which is installed in `folder`, and PostgreSQL.
    pub(crate) fn pgvector(folder: &Path) -> Peer {
        let Postgres { port, processes } = Postgres::start(1);
        Peer::on_fastify("search/pgvector", folder, Some(port), processes)
    }

    /// Starts a queue on Fastify and BullMQ, which are installed in `folder`, and Valkey.
    pub(crate) fn bullmq(folder: &Path) -> Peer {
        let valkey = Peer::valkey(1, "always");
        let port = valkey.address.port().to_string();
        Peer::on_fastify("queues/node", folder, Some(port), valkey.processes)
    }

    /// Starts the `server.mjs` of a folder in `host/benches`, with the port of its database.
    fn on_fastify(name: &str, folder: &Path, port: Option<String>, database: Vec<Process>) -> Peer {
        let sources = tests::root().join("host/benches").join(name);
        npm_install(&sources.join("package.json"), folder);
        tests::copy(&sources, folder);
        let (address, mut node) = (address(), node());
        node.arg(folder.join("server.mjs"));
        let server = start(node.arg(address.port().to_string()).args(port), "ready");
        Peer {
            protocol: Protocol::Http,
            address,
            processes: [server].into_iter().chain(database).collect(),
        }
    }

    /// Starts the forum on FastAPI, uvicorn and SQLite, which are installed in `folder`.
    pub(crate) fn forum_on_fastapi(folder: &Path) -> Peer {
        let sources = tests::root().join("host/benches/forum/fastapi");
        let (address, venv) = (address(), folder.join("venv"));
        let mut python = program("python3", "Debian's python3-venv");
        output(python.args(["-m", "venv"]).arg(&venv));
        let mut pip = Command::new(venv.join("bin/pip"));
        output((pip.args(["install", "-r"])).arg(sources.join("requirements.txt")));
        let mut uvicorn = Command::new(venv.join("bin/uvicorn"));
        uvicorn.args(["server:site", "--no-access-log", "--port"]);
        uvicorn.arg(address.port().to_string());
        uvicorn.env("PYTHONDONTWRITEBYTECODE", "1");
        let server = start(uvicorn.arg("--app-dir").arg(sources), "Uvicorn running");
        Peer {
            protocol: Protocol::Http,
            address,
            processes: vec![server],
        }
    }

    /// Starts workerd, which is installed in `packages`.
    pub(crate) fn workerd(packages: &Path) -> Peer {
        let (address, mut command) = (address(), npm_binary(packages, "workerd"));
        command.arg("serve").arg(source("workerd.capnp"));
        command.args([
            "--socket-addr",
            &format!("http={address}"),
            "--directory-path",
            "data=.",
        ]);
        let mut server = Process::start(&mut command);
        server.await_log(|_| post(address, "/", r#"{"args":["first","1"]}"#).is_some());
        Peer {
            protocol: Protocol::Http,
            address,
            processes: vec![server],
        }
    }

    /// Starts Restate, which is installed in `packages`. Its wallet object runs in a Node.js
    /// process.
    pub(crate) fn restate(packages: &Path) -> Peer {
        let mut node = node();
        let mut command = npm_binary(packages, "restate-server");
        let [object, fabric, admin, ingress] = [(); 4].map(|()| address());
        let settings = format!(
            "disable-telemetry = true\nlog-filter = 'warn'\nlisten-mode = 'tcp'\n\
             bind-address = '{fabric}'\nadvertised-address = 'http://{fabric}'\n\
             admin.bind-address = '{admin}'\ningress.bind-address = '{ingress}'\n"
        );
        let [file, script] = ["restate.toml", "restate.mjs"].map(|name| packages.join(name));
        std::fs::write(&file, settings).expect("a file");
        std::fs::copy(source("restate.mjs"), &script).expect("a file");
        let port = object.port().to_string();
        let code = Process::start(node.arg(script).arg(port).env("RESTATE_LOGGING", "WARN"));
        let mut server = Process::start(
            command
                .arg("--config-file")
                .arg(file)
                .env("DO_NOT_TRACK", "1"),
        );
        let deployment = format!(r#"{{"uri":"http://{object}"}}"#);
        server.await_log(|_| post(admin, "/deployments", &deployment).is_some());
        server.await_log(|_| post(ingress, "/Wallet/first/deposit", "1").is_some());
        Peer {
            protocol: Protocol::Http,
            address: ingress,
            processes: vec![server, code],
        }
    }
}
