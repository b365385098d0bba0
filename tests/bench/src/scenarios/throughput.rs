//! Commands per second.

use std::cell::LazyCell;
use std::net::TcpStream;

use tests::arg;
use tests::resp::Client;

use super::{DEPOSIT, DEPOSIT_IN_VALKEY, GET, SET, SIZES, deposit_over_http};
use crate::Bench;
use crate::load::{Load, Target};
use crate::nodes::{Build, Hosts, Nodes};
use crate::peers::{Peer, bullmq_jobs};
use crate::system::{of_process, output};
use crate::wire::Protocol;

/// Writes every key, so that reads find a value.
fn filled(load: Load, nodes: Nodes) -> Nodes {
    load.fill(nodes.resp(SET));
    nodes
}

fn filled_peer(load: Load, peer: Peer) -> Peer {
    load.fill(peer.target(SET));
    peer
}

pub(super) fn durable(bench: &Bench) {
    let [single, piped] = [1, 16].map(|pipeline| bench.load(pipeline, bench.size(10_000, 100)));
    for (size, count) in SIZES {
        let hosts = Hosts::new(|build| filled(piped, build.start(count, &["redis", "wallet"], "")));
        let valkey = LazyCell::new(|| filled_peer(piped, Peer::valkey(count, "always")));
        let tarantool = LazyCell::new(|| filled_peer(piped, Peer::tarantool(count)));
        for (name, command, in_valkey) in [
            ("DEPOSIT", DEPOSIT, DEPOSIT_IN_VALKEY),
            ("SET", SET, SET),
            ("GET", GET, GET),
        ] {
            for load in [single, piped] {
                let name = format!("{size}, {name}, P{}", load.pipeline);
                bench
                    .row(&name, |build| load.measure(hosts.of(build).resp(command)))
                    .peer("Valkey", || load.measure(valkey.target(in_valkey)))
                    .peer("Tarantool", || load.measure(tarantool.target(command)))
                    .run();
            }
        }
        let name = format!("{size}, DEPOSIT, HTTP");
        bench
            .row(&name, |build| {
                single.measure(deposit_over_http(hosts.of(build)))
            })
            .beside("RESP", || {
                single.measure(hosts.of(bench.build()).resp(DEPOSIT))
            })
            .run();
    }
}

pub(super) fn defaults(bench: &Bench) {
    let load = bench.load(16, bench.size(100_000, 1000));
    for (setup, count, flags) in [
        ("one node", 1, ""),
        ("single copy", 1, "--n 1"),
        ("three nodes", 3, ""),
        ("cluster client", 3, "--hash slots"),
    ] {
        let start = |build: Build| filled(load, build.start(count, &["kv", "counter"], flags));
        let hosts = Hosts::new(start);
        let valkey = LazyCell::new(|| filled_peer(load, Peer::valkey(count, "everysec")));
        let target = |nodes: &Nodes, command| match flags {
            "--hash slots" => nodes.resp(command).routed(nodes.keys_by_owner(load.keys)),
            _ => nodes.resp(command),
        };
        let logic = ("logic", "INCR key:{key}", "FCALL add 1 count:{key}");
        for (name, command, in_valkey) in [("SET", SET, SET), ("GET", GET, GET), logic] {
            bench
                .row(&format!("{setup}, {name}"), |build| {
                    load.measure(target(hosts.of(build), command))
                })
                .peer("Valkey", || load.measure(valkey.target(in_valkey)))
                .run();
        }
        if count == 1 {
            let resident = |pid| {
                vec![
                    ("resident MiB", of_process(pid, "status", "VmRSS")),
                    ("without mapped files", of_process(pid, "status", "RssAnon")),
                ]
            };
            bench
                .row(&format!("{setup}, memory"), |build| {
                    resident(hosts.of(build)[0].pid())
                })
                .peer("Valkey", || resident(valkey.pid()))
                .run_once();
            let stopped = |build| {
                let mut nodes = start(build);
                load.fill(nodes.resp(logic.1));
                nodes.stop("TERM");
                vec![("MiB after a stop", nodes.disk())]
            };
            bench.row(&format!("{setup}, disk"), stopped).run_once();
        }
    }
}

pub(super) fn redis(bench: &Bench) {
    let load = bench.load(1, 100_000);
    let hosts = Hosts::new(|build| build.start(1, &["redis"], ""));
    let valkey = LazyCell::new(|| Peer::valkey(1, "always"));
    for (name, command) in [
        ("SET, random keys", SET),
        ("INCR, random keys", "INCR counter:{key}"),
        ("HSET, random keys", "HSET hash:{key} field {value}"),
        ("LPUSH, random keys", "LPUSH list:{key} {value}"),
        ("ZADD, random keys", "ZADD zset:{key} {any} member"),
        ("HSET, one key", "HSET hash field:{key} {value}"),
        ("LPUSH, one key", "LPUSH list {value}"),
        ("ZADD, one key", "ZADD zset {any} member:{key}"),
    ] {
        bench
            .row(name, |build| load.measure(hosts.of(build).resp(command)))
            .peer("Valkey", || load.measure(valkey.target(command)))
            .run();
    }

    let streams = |server| {
        let mut client = Client::new(TcpStream::connect(server).expect("a server"));
        client.run("DEL stream");
        client.run("XGROUP CREATE stream group 0 MKSTREAM");
        let commands = [
            "XADD stream * field {value}",
            "XREADGROUP GROUP group me COUNT 1 STREAMS stream >",
        ];
        bench.load(1, 2).measure(Target::any_of(
            Protocol::Resp,
            server,
            commands.map(String::from).into(),
        ))
    };
    let jobs = |server| {
        vec![(
            "per second",
            bullmq_jobs(&bench.dir.join("bullmq"), server, bench.size(6000, 100)),
        )]
    };
    let loads: [(_, &dyn Fn(_) -> _); 2] =
        [("XADD with XREADGROUP", &streams), ("BullMQ jobs", &jobs)];
    for (name, measure) in loads {
        bench
            .row(name, |build| measure(hosts.of(build)[0].resp))
            .peer("Valkey", || measure(valkey.address()))
            .run();
    }

    let [large, small] = [bench.size(1_000_000, 2000), 1000].map(|members| {
        let hosts = Hosts::new(move |build| {
            let nodes = build.start(1, &["redis"], "");
            for (command, pair) in [("HSET hash", "member:# value"), ("ZADD zset", "# member:#")] {
                let pair =
                    |member: u64| format!(" {}", pair.replace('#', &format!("{member:012}")));
                let batch =
                    |first| command.to_owned() + &String::from_iter((first..first + 200).map(pair));
                nodes.run((0..members).step_by(200).map(batch));
            }
            nodes
        });
        (bench.load(1, members).connections(1), hosts)
    });
    for (name, command) in [
        ("HSET", "HSET hash member:{key} {any}"),
        ("ZADD", "ZADD zset {any} member:{key}"),
        ("ZRANK", "ZRANK zset member:{key}"),
    ] {
        let measure =
            |(load, hosts): &(Load, Hosts), build| load.measure(hosts.of(build).resp(command));
        bench
            .row(&format!("{name}, large collection"), |build| {
                measure(&large, build)
            })
            .beside("small", || measure(&small, bench.build()))
            .run();
    }
}

pub(super) fn languages(bench: &Bench) {
    for (language, file) in [
        ("rust", "target/wasm32-wasip2/release/tally.wasm"),
        ("python", "target/tally.wasm"),
        ("typescript", "target/tally.wasm"),
    ] {
        let project = LazyCell::new(|| {
            let folder = tempfile::tempdir().expect("a temporary folder");
            let new = ["new", "tally", "--lang", language, "--template=counter"];
            output(tests::command().current_dir(&folder).args(new));
            output(
                tests::command()
                    .current_dir(&folder)
                    .args(["build", "tally"]),
            );
            folder
        });
        let hosts = Hosts::new(|build| {
            build.start(1, &[arg(&project.path().join("tally").join(file))], "")
        });
        for (command, pipeline) in [("INCR", 1), ("COUNT", 1), ("INCR", 16), ("COUNT", 16)] {
            let (load, request) = (
                bench.load(pipeline, 100_000),
                format!("{command} key:{{key}}"),
            );
            let name = format!("{language}, {command}, P{pipeline}");
            bench
                .row(&name, |build| load.measure(hosts.of(build).resp(&request)))
                .run();
        }
        let size = |build, name| of_process(hosts.of(build)[0].pid(), "smaps_rollup", name);
        let memory = |build| {
            vec![
                ("PSS, MiB", size(build, "Pss")),
                ("RSS, MiB", size(build, "Rss")),
            ]
        };
        bench.row(&format!("{language}, memory"), memory).run_once();
    }
}
