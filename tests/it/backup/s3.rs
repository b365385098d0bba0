//! Tests backups to S3, using a local SeaweedFS server as the S3 endpoint.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use tests::{Cluster, Node, eventually, text};

use super::continuous::{Workload, await_shipped_by};
use super::{export, fill, kv_node, under_load};
use crate::overload::problem;
use crate::strong::{SMALL, await_in_sync};

const KEY: &str = "backup-test";
const SECRET: &str = "a-secret-of-this-test";
const AT: &str = "s3://backups/some/prefix";

/// Runs `host backup` with `settings` as its only environment variables, so that it inherits no S3
/// or proxy settings.
fn backup(node: &Node, settings: &[(&str, &str)], args: &[&str]) -> Output {
    let mut command = tests::command();
    command.env_clear().envs(settings.iter().copied());
    command
        .args(["--endpoint", &node.http.to_string(), "backup"])
        .args(args);
    tests::finish(&mut command)
}

struct Seaweed {
    server: Child,
    endpoint: String,
    _folder: tempfile::TempDir,
}

impl Seaweed {
    fn start() -> Option<Seaweed> {
        tests::tool("micromamba")?;
        let installed = Command::new(tests::root().join("tests/install-seaweedfs.sh")).status();
        assert!(installed.unwrap().success());
        let folder = tempfile::tempdir().unwrap();
        let weed = || {
            let mut weed = Command::new(tests::root().join("target/seaweedfs/bin/weed"));
            weed.env_clear()
                .env("HOME", folder.path())
                .current_dir(&folder);
            weed.stdout(Stdio::null()).stderr(Stdio::null());
            weed
        };
        let identities = serde_json::json!({"identities": [{
            "name": KEY,
            "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
            "actions": ["Admin", "Read", "Write", "List"],
        }]});
        std::fs::write(folder.path().join("s3.json"), identities.to_string()).unwrap();
        let listeners = [(); 8].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners.map(|listener| listener.local_addr().unwrap().port());
        let mut server = weed();
        server.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        server.args([
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=16",
            "-volume.max=32",
        ]);
        server.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        server.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        for (part, ports) in ["master", "volume", "filer", "s3"]
            .iter()
            .zip(ports.chunks(2))
        {
            server.arg(format!("-{part}.port={}", ports[0]));
            server.arg(format!("-{part}.port.grpc={}", ports[1]));
        }
        let mut shell = weed();
        shell.arg("shell").stdin(Stdio::piped());
        shell.arg(format!("-master=127.0.0.1:{}.{}", ports[0], ports[1]));
        shell.arg(format!("-filer=127.0.0.1:{}.{}", ports[4], ports[5]));
        let seaweed = Seaweed {
            server: server.spawn().unwrap(),
            endpoint: format!("http://127.0.0.1:{}", ports[6]),
            _folder: folder,
        };
        eventually("the S3 server to accept connections", || {
            std::net::TcpStream::connect(("127.0.0.1", ports[6])).ok()
        });
        let mut shell = shell.spawn().unwrap();
        writeln!(
            shell.stdin.take().unwrap(),
            "s3.bucket.create -name backups"
        )
        .unwrap();
        assert!(shell.wait().unwrap().success());
        Some(seaweed)
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

/// Emulates an empty S3 bucket that never answers the first PUT and fails the second. Runs until
/// the backup deletes its in-progress marker, then returns the headers of all PUT requests.
fn serve_flaky_bucket(listener: &TcpListener) -> Vec<String> {
    let (mut puts, mut stalled) = (Vec::new(), Vec::new());
    loop {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).unwrap() > 0 {}
        let mut lines = head.lines();
        let length = lines.find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream
            .read_exact(&mut vec![0; length.unwrap_or(0)])
            .unwrap();
        let is_put = head.starts_with("PUT");
        puts.extend(is_put.then(|| head.clone()));
        let status = match puts.len() {
            1 if is_put => {
                stalled.push(stream);
                continue;
            }
            2 if is_put => "503 Slow Down",
            _ if head.contains("/writer.json ") => "404 Not Found",
            _ => "200 OK",
        };
        let body = "<ListBucketResult></ListBucketResult>";
        let answer = format!(
            "HTTP/1.1 {status}\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: \
             {}\r\n\r\n{body}",
            body.len()
        );
        stream.get_mut().write_all(answer.as_bytes()).unwrap();
        assert!(!head.starts_with("POST"), "not all stores delete in bulk");
        if head.starts_with("DELETE") {
            return puts;
        }
    }
}

#[test]
fn s3_puts_have_checksums_and_are_retried_and_a_dead_endpoint_is_reported() {
    let (node, listener) = (kv_node(), TcpListener::bind("127.0.0.1:0").unwrap());
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let settings = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_TIMEOUT", "2s"),
    ];
    let bucket = std::thread::spawn(move || serve_flaky_bucket(&listener));
    let created = backup(&node, &settings, &["create", AT]);
    assert!(created.status.success(), "{}", text(&created));
    let puts = bucket.join().unwrap();
    assert!(puts.iter().all(|put| put.contains("x-amz-checksum-sha256")));

    // The mock S3 server has stopped, so the next command cannot connect and must fail after its
    // retries.
    let said = text(&backup(&node, &settings[..3], &["list", AT]));
    assert!(said.contains("after 3 retries"), "{said}");
}

#[test]
#[ignore = "soak"]
fn a_backup_in_s3_is_incremental_and_can_be_restored() {
    let Some(seaweed) = Seaweed::start() else {
        return;
    };
    let settings = |secret| {
        [
            ("AWS_ENDPOINT_URL", seaweed.endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]
    };
    let must = |node: &Node, args: &[&str]| {
        let output = backup(node, &settings(SECRET), args);
        assert!(output.status.success(), "{args:?}: {}", text(&output));
        text(&output)
    };
    let old = kv_node();
    fill(&old, "kv", ("k", 3_000, 1_000));
    must(&old, &["create", AT]);
    assert!(must(&old, &["create", AT]).contains("(0 B new)"));
    fill(&old, "kv", ("k", 30, 1_000));
    must(&old, &["create", AT]);
    assert_eq!(must(&old, &["list", AT]).matches(" finished ").count(), 3);
    assert_eq!(must(&old, &["list", "s3://backups/other"]), "no backups\n");
    must(&old, &["verify", AT]);

    let new = kv_node();
    must(&new, &["restore", AT, "--yes"]);
    assert!(export(&new, "kv") == export(&old, "kv"));
    let refused = backup(&new, &settings("a-wrong-secret"), &["list", AT]);
    let said = text(&refused);
    assert!(
        said.contains("403") && !said.contains("a-wrong-secret"),
        "{said}"
    );
}

/// Loses every disk under load, after kills at any point of frequent backups and prunes, and after
/// an outage of the destination that lasts `NEMESIS_SECONDS`.
#[test]
#[ignore = "soak"]
fn a_continuous_backup_in_s3_loses_only_the_last_seconds() {
    let Some(seaweed) = Seaweed::start() else {
        return;
    };
    let outage = std::env::var("NEMESIS_SECONDS").map_or(20.0, |text| text.parse().unwrap());
    let settings = [
        ("AWS_ENDPOINT_URL", seaweed.endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
    ];
    for nodes in [1, 3] {
        let at = format!("s3://backups/of-{nodes}");
        let flags = ["--backup-to", &at, "--backup-every=1s", "--backup-keep=2s"];
        let mut cluster = Cluster::apart(0, &[SMALL, &flags].concat());
        for (name, value) in settings {
            cluster.set_env(name, value);
        }
        (0..nodes).for_each(|_| _ = cluster.add(&[]));
        let mut cluster = cluster.joined();
        let workload = Workload::deploy(&cluster);
        await_shipped_by(cluster.node(1));
        let new = kv_node();
        for round in 0..6 {
            under_load(workload.step(cluster.node(1)), |steps| {
                await_shipped_by(cluster.node(1));
                let enough = steps() + 37 * round;
                eventually("more writes", || (steps() > enough).then_some(()));
            });
            let writer = cluster.claimant();
            cluster.kill(writer);
            cluster.restart(writer);
            await_in_sync(&cluster);
        }

        let mut acknowledged = Vec::new();
        let (node, server) = (cluster.node(1), seaweed.server.id().to_string());
        under_load(workload.step(node), |steps| {
            await_shipped_by(node);
            tests::signal("STOP", &server);
            while node.metric("vnode_backup_age_seconds") < Some(outage) {
                let done = steps();
                eventually("writes to go on", || (steps() > done + 100).then_some(()));
            }
            // The other nodes show the claimant's problem without its code.
            let writer = cluster.node(cluster.claimant());
            eventually("a problem", || problem(writer, "backup_behind"));
            for one in cluster.nodes() {
                eventually("the problem on every node", || {
                    let problems = one.json("/v1/status")["problems"].to_string();
                    problems.contains(&format!("backup in {at}")).then_some(())
                });
            }
            tests::signal("CONT", &server);
            let shipped = workload.acknowledged.load(SeqCst);
            await_shipped_by(node);
            for _ in 0..300 {
                let done = steps();
                eventually("another write", || (steps() > done).then_some(()));
                acknowledged.push((Instant::now(), workload.acknowledged.load(SeqCst)));
            }
            // The clients would panic if their connections were closed.
            cluster
                .nodes()
                .for_each(|one| tests::signal("STOP", &one.pid().to_string()));
            let lost_at = Instant::now();
            let restored = backup(&new, &settings, &["restore", &at, "--yes"]);
            cluster
                .nodes()
                .for_each(|one| tests::signal("CONT", &one.pid().to_string()));
            assert!(restored.status.success(), "{}", text(&restored));
            let count = Workload::check(&new);
            assert!(count >= shipped, "{count} < {shipped}");
            let first_lost = acknowledged
                .iter()
                .find(|(_, acknowledged)| *acknowledged > count);
            let lost = first_lost.map(|(at, _)| lost_at - *at).unwrap_or_default();
            println!("{nodes} nodes: the writes of the last {lost:.1?} are lost");
        });
    }
}
