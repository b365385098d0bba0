//! Generated clients, checked by their type checkers and run against a cluster. Their scripts are
//! in `tests/clients`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use tests::site::Site;
use tests::{Cluster, arg, root};

use super::cluster_of;
use crate::dashboard::succeeds;
use crate::strong::in_memory;

/// Starts a cluster, and writes a client and its script to a folder.
fn generate(language: &str, script: &str, folder: &Path) -> Cluster {
    let cluster = cluster_of(3, "parity-rust", &in_memory());
    for (name, flags) in [("parity", &[][..]), ("native", &["--native"])] {
        let out = folder.join(name);
        let target = ["parity", "--lang", language, "--out", arg(&out)];
        cluster
            .node(1)
            .must(&[&["client", "generate"][..], &target, flags].concat());
    }
    std::fs::copy(
        root().join("tests/clients").join(script),
        folder.join(script),
    )
    .unwrap();
    cluster
}

/// Runs a script with the URLs of all nodes, and kills the node that it uses when it says so.
fn run_through_a_kill(mut cluster: Cluster, script: &mut Command) {
    script.args(cluster.nodes().map(|node| Site::of(node).url));
    let mut child = script.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let is_asked = lines.next().is_some();
    let in_use =
        (1..=3).find(|number| cluster.node(*number).metric("vnode_live_watches") > Some(0.0));
    in_use.inspect(|number| cluster.kill(*number));
    assert!(child.wait().unwrap().success() && is_asked && in_use.is_some());
}

#[test]
fn a_typescript_client_is_typed_and_survives_the_loss_of_its_node() {
    let (folder, runtime) = (
        tempfile::tempdir().unwrap(),
        root().join("host/clients/typescript"),
    );
    let cluster = generate("typescript", "use.ts", folder.path());
    std::os::unix::fs::symlink(
        runtime.join("node_modules"),
        folder.path().join("node_modules"),
    )
    .unwrap();
    std::fs::write(folder.path().join("package.json"), r#"{"type": "module"}"#).unwrap();
    let sdk = root().join("guest-sdk/typescript/node_modules");
    let mut tsc = Command::new(sdk.join(".bin/tsc"));
    tsc.args([
        "--strict",
        "--module",
        "nodenext",
        "--target",
        "es2022",
        "--types",
        "node",
        "--skipLibCheck",
        "--typeRoots",
    ]);
    succeeds(
        tsc.arg(sdk.join("@types"))
            .args(["use.ts", "parity/react.ts"])
            .current_dir(&folder),
    );
    run_through_a_kill(
        cluster,
        Command::new("node").arg(folder.path().join("use.js")),
    );
}

#[test]
fn a_python_client_is_typed_and_survives_the_loss_of_its_node() {
    let (folder, tools) = (
        tempfile::tempdir().unwrap(),
        root().join("target/python-venv/bin"),
    );
    let cluster = generate("python", "use.py", folder.path());
    succeeds(
        Command::new(tools.join("mypy"))
            .args(["--strict", "use.py"])
            .current_dir(&folder),
    );
    run_through_a_kill(
        cluster,
        Command::new(tools.join("python")).arg(folder.path().join("use.py")),
    );
}

#[test]
fn generation_refuses_an_unsuitable_service_or_folder_and_writes_nothing() {
    let (cluster, folder) = (
        cluster_of(1, "parity-rust", &in_memory()),
        tempfile::tempdir().unwrap(),
    );
    let out = folder.path();
    let generate = |service| {
        [
            "client",
            "generate",
            service,
            "--lang",
            "typescript",
            "--out",
            arg(&out),
        ]
    };
    let (node, own) = (cluster.node(1), folder.path().join("index.ts"));
    node.refuses(&generate("kv"), &["no public calls"]);
    std::fs::write(&own, "mine").unwrap();
    node.refuses(&generate("parity"), &["index.ts", "nothing was written"]);
    assert_eq!(tests::tree(folder.path()).len(), 1);
    std::fs::remove_file(own).unwrap();
    assert_eq!(
        node.must(&generate("parity")),
        node.must(&generate("parity"))
    );
}
