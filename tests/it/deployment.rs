//! Runs the command lines and probes of `host/deploy` as plain processes, without systemd or a
//! container engine.

mod files;
mod machine;

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use serde_json::Value;
use tests::resp::Reply;
use tests::{PATIENCE, arg, eventually, finish, host, run, text, tool};

use files::{Image, Unit, items, read, strings, yaml};
use machine::{Machine, Process};

#[test]
fn the_systemd_service_signals_readiness_and_can_be_reloaded_and_stopped() {
    let unit = Unit::read();
    assert_eq!(unit.get("Type"), "notify");
    let machine = &Machine::network(&["localhost"])[0];
    let config = machine.localize(&read("systemd/config.toml"));
    machine.install("/etc/vnode-host/config.toml", config.as_bytes());
    let socket = machine.path("/notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let notification = || {
        let mut message = [0; 256];
        let length = manager.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let start = unit.words("ExecStart");
    let state = format!("/var/lib/{}/", unit.get("StateDirectory"));
    assert!(start.iter().any(|word| word.starts_with(&state)));

    let node = Process::spawn(machine.command(&start, &[]).env("NOTIFY_SOCKET", &socket));
    assert!(notification().starts_with("READY=1\n"));
    assert_eq!(machine.client().run("SET k v"), Reply::ok());
    let reload = unit.words("ExecReload");
    let words = reload[1..]
        .iter()
        .map(|word| word.replace("$MAINPID", &node.pid()));
    assert!(
        finish(Command::new(&reload[0]).args(words))
            .status
            .success()
    );
    assert_eq!(machine.client().run("GET k").text(), "v");
    node.stop();
    assert!(notification().starts_with("STOPPING=1\n"));

    machine.install("/etc/vnode-host/config.toml", b"no_such_setting = 1");
    let code = finish(&mut machine.command(&start, &[]))
        .status
        .code()
        .unwrap();
    assert_eq!(code.to_string(), unit.get("RestartPreventExitStatus"));
}

#[test]
fn the_systemd_unit_file_passes_systemd_analyze_verify() {
    let Some(mut analyze) = tool("systemd-analyze") else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("vnode-host.service");
    let installed = format!("ExecStart={}", arg(&host().canonicalize().unwrap()));
    let unit = read("systemd/vnode-host.service").replace("ExecStart=vnode-host", &installed);
    fs::write(&file, unit).unwrap();
    let output = finish(analyze.args(["verify", "--man=no", arg(&file)]));
    let said = text(&output);
    assert!(
        output.status.success() && !said.contains("vnode-host.service"),
        "{said}"
    );
}

fn is_healthy(machine: &Machine, image: &Image) -> bool {
    finish(&mut machine.command(&image.healthcheck, &image.env))
        .status
        .success()
}

#[test]
fn the_container_entrypoint_starts_a_node_that_stores_its_data_in_the_volume() {
    let image = Image::read();
    let machine = &Machine::network(&["container"])[0];
    let words = [&image.entrypoint[..], &image.cmd].concat();
    for (command, expected) in [("SET k v", "OK"), ("GET k", "v")] {
        let node = Process::spawn(&mut machine.command(&words, &image.env));
        eventually("the container health check to pass", || {
            is_healthy(machine, &image).then_some(())
        });
        assert_eq!(machine.client().run(command).text(), expected);
        node.stop();
    }
    assert!(machine.path(&image.volume).join("node/node.toml").exists());
    assert!(!is_healthy(machine, &image));
}

/// Waits until a node reports three valid members. `flags` tell the CLI how to reach the node.
fn await_three_members(flags: &[&str]) {
    eventually("three valid members", || {
        let output = run(&[flags, &["--format", "json", "cluster", "status"]].concat());
        let cluster: Value = serde_json::from_slice(&output.stdout).ok()?;
        let members = cluster["members"].as_array()?.iter();
        (members.filter(|member| member["status"] == "valid").count() == 3).then_some(())
    });
}

#[test]
fn the_docker_compose_services_form_a_cluster() {
    let (image, Some(documents)) = (Image::read(), yaml("docker/compose.yaml")) else {
        return;
    };
    let services = documents[0]["services"].as_object().unwrap();
    let names: Vec<_> = services.keys().map(String::as_str).collect();
    let machines = Machine::network(&names);
    let start = |(machine, service): (&Machine, &Value)| {
        assert!(strings(&service["volumes"])[0].ends_with(&format!(":{}", image.volume)));
        let own = service["environment"].as_object().unwrap().iter();
        let own = own.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()));
        let env: Vec<_> = image.env.iter().cloned().chain(own).collect();
        let words = [image.entrypoint.clone(), strings(&service["command"])].concat();
        Process::spawn(&mut machine.command(&words, &env))
    };
    let _nodes: Vec<_> = machines.iter().zip(services.values()).map(start).collect();
    for machine in &machines {
        eventually("the container health check to pass", || {
            is_healthy(machine, &image).then_some(())
        });
    }
    await_three_members(&["-e", &machines[0].address(7380)]);
    eventually("a write to succeed on the first node", || {
        (machines[0].client().run("SET k v") == Reply::ok()).then_some(())
    });
    eventually("the third node to return the written value", || {
        (machines[2].client().run("GET k") == "v".into()).then_some(())
    });
}

/// Lists the files in the Kubernetes secret `name`, following the instructions in the manual. Each
/// pair is (file name in the secret, source file generated by `host tls dev`).
fn secret(name: &Value) -> &'static [(&'static str, &'static str)] {
    match name.as_str().unwrap() {
        "vnode-peer-tls" => &[
            ("ca.crt", "ca.pem"),
            ("tls.crt", "node.pem"),
            ("tls.key", "node-key.pem"),
        ],
        "vnode-client-tls" => &[("tls.crt", "tls.crt"), ("tls.key", "tls.key")],
        other => panic!("the manual does not create the secret {other}"),
    }
}

fn named<'a>(list: &'a Value, name: &Value) -> Option<&'a Value> {
    items(list).iter().find(|item| item["name"] == *name)
}

/// Starts one pod as the kubelet would: mounts its secrets and expands its variables.
fn start_pod(machine: &Machine, pod: &Value, certificates: &std::path::Path) -> Process {
    let container = &pod["containers"][0];
    for mount in items(&container["volumeMounts"]) {
        let volume = named(&pod["volumes"], &mount["name"]);
        for (name, source) in volume.map_or(&[][..], |one| secret(&one["secret"]["secretName"])) {
            let path = format!("{}/{name}", mount["mountPath"].as_str().unwrap());
            machine.install(&path, &fs::read(certificates.join(source)).unwrap());
        }
    }
    let mut args = strings(&container["args"]);
    for variable in items(&container["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"]
            .as_str()
            .unwrap()
        {
            "metadata.name" => machine.name.split('.').next().unwrap(),
            "status.podIP" => &machine.name,
            other => panic!("no such field: {other}"),
        };
        let reference = format!("$({})", variable["name"].as_str().unwrap());
        args = args
            .iter()
            .map(|word| word.replace(&reference, value))
            .collect();
    }
    let image = Image::read();
    Process::spawn(&mut machine.command(&[image.entrypoint, args].concat(), &image.env))
}

/// Runs a probe and returns its HTTP status. Like the kubelet, it does not verify the certificate.
fn probe(machine: &Machine, container: &Value, kind: &str) -> String {
    let get = &container[kind]["httpGet"];
    let port = &named(&container["ports"], &get["port"]).unwrap()["containerPort"];
    let address = machine.address(port.as_u64().unwrap().try_into().unwrap());
    let (scheme, path) = (
        get["scheme"].as_str().unwrap(),
        get["path"].as_str().unwrap(),
    );
    let mut curl = Command::new("curl");
    curl.args([
        "-sk",
        "--noproxy",
        "*",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
    ]);
    curl.args([
        "-H",
        "Host: vnode.default.svc",
        &format!("{scheme}://{address}{path}"),
    ]);
    text(&finish(&mut curl))
}

#[test]
fn the_kubernetes_stateful_set_forms_a_cluster_with_tls() {
    let (Some(_), Some(documents)) = (tool("curl"), yaml("kubernetes/vnode.yaml")) else {
        return;
    };
    let set = documents
        .iter()
        .find(|one| one["kind"] == "StatefulSet")
        .unwrap();
    let (name, service) = (&set["metadata"]["name"], &set["spec"]["serviceName"]);
    let headless = documents
        .iter()
        .find(|one| one["kind"] == "Service" && one["metadata"]["name"] == *service);
    assert_eq!(headless.unwrap()["spec"]["publishNotReadyAddresses"], true);
    assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
    let (name, service) = (name.as_str().unwrap(), service.as_str().unwrap());
    let ordinals = 0..set["spec"]["replicas"].as_u64().unwrap();
    let names: Vec<_> = ordinals.map(|n| format!("{name}-{n}.{service}")).collect();
    let machines = Machine::network(&names);
    let folder = tempfile::tempdir().unwrap();
    assert!(run(&["tls", "dev", arg(&folder.path())]).status.success());
    let pod = &set["spec"]["template"]["spec"];
    let start = |machine| start_pod(machine, pod, folder.path());
    let container = &pod["containers"][0];
    let passes = |machine, kind| {
        eventually(kind, || {
            (probe(machine, container, kind) == "200").then_some(())
        });
    };

    // A pod that is waiting for its peers is live but not ready.
    let _first = start(&machines[0]);
    passes(&machines[0], "startupProbe");
    passes(&machines[0], "livenessProbe");
    assert_eq!(probe(&machines[0], container, "readinessProbe"), "503");
    let (_second, third) = (start(&machines[1]), start(&machines[2]));
    let endpoint = format!("https://{}", machines[0].address(7380));
    let ca = folder.path().join("ca.pem");
    await_three_members(&["-e", &endpoint, "--ca-cert", arg(&ca)]);
    passes(&machines[2], "readinessProbe");

    // One step of a rolling update.
    third.stop();
    let _third = start(&machines[2]);
    for machine in &machines {
        passes(machine, "readinessProbe");
    }
    assert!(is_healthy(&machines[0], &Image::read()));
}
