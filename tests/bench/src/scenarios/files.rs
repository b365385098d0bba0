//! Uploads and downloads beside SeaweedFS, and what an upload costs commands.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::thread::sleep;

use tests::site::Site;

use super::{DEPOSIT, SIZES};
use crate::Bench;
use crate::nodes::{Build, Nodes};
use crate::peers::Peer;
use crate::probe::Probe;
use crate::system::{MIB, output, program, time};

pub(super) fn run(bench: &Bench) {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    let bytes: u64 = bench.size(512 << 20, 4 << 20);
    let mut random = File::open("/dev/urandom")
        .expect("random bytes")
        .take(bytes);
    std::io::copy(&mut random, &mut file).expect("a file to upload");
    file.as_file().sync_all().expect("a file to upload");
    let file = file.path();
    let rate = |url: &str, upload| bytes as f64 / MIB / time(|| curl(url, upload)) * 1e3;
    let rates = |url: &str| {
        vec![
            ("upload, MiB/s", rate(url, Some(file))),
            ("download, MiB/s", rate(url, None)),
        ]
    };
    bench
        .row("one node, transfer", |build| {
            let (_nodes, url) = start(build, 1);
            rates(&url)
        })
        .peer("SeaweedFS", || {
            let peer = Peer::seaweedfs();
            rates(&format!("http://{}/file?fsync=true", peer.address()))
        })
        .run_cold();
    for (size, count) in SIZES {
        let beside_commands = |build| {
            let (nodes, url) = start(build, count);
            let commands = || Probe::start(&nodes, Some(DEPOSIT), "--rate 1000 --workers 32");
            let rest = commands().during(|| sleep(bench.seconds));
            let (before, mut uploaded) = (nodes.memory("VmRSS"), 0.0);
            let meanwhile = commands().during(|| uploaded = rate(&url, Some(file)));
            vec![
                ("upload, MiB/s", uploaded),
                ("p99 at rest, ms", rest.p99_ms),
                ("p99 meanwhile, ms", meanwhile.p99_ms),
                ("failed commands", meanwhile.failed),
                ("growth of a node, MiB", nodes.memory("VmHWM") - before),
            ]
        };
        bench
            .row(&format!("{size}, beside commands"), beside_commands)
            .run_cold();
    }
}

/// A cluster, and the URL of one file in it.
fn start(build: Build<'_>, count: usize) -> (Nodes, String) {
    let nodes = build.start(count, &["album", "wallet"], "");
    let site = Site::of(&nodes[0]);
    assert_eq!(site.send("PUT /albums/first", "x").status, 200);
    (nodes, site.url + "/albums/a")
}

fn curl(url: &str, upload: Option<&Path>) {
    let mut curl = program("curl", "curl");
    curl.args([
        "--silent",
        "--show-error",
        "--fail",
        "--noproxy",
        "*",
        "--output",
        "/dev/null",
        url,
    ]);
    output(
        curl.args(
            upload
                .into_iter()
                .flat_map(|file| [Path::new("--upload-file"), file]),
        ),
    );
}
