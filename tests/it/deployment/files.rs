//! Reads the files in `host/deploy`.

use std::process::Command;

use serde_json::Value;
use tests::{finish, root, skip, text};

pub(super) fn read(file: &str) -> String {
    std::fs::read_to_string(root().join("host/deploy").join(file)).unwrap()
}

/// Parses the documents of a YAML file. Returns `None`, and marks the test as skipped, if PyYAML is
/// not installed.
pub(super) fn yaml(file: &str) -> Option<Vec<Value>> {
    let python = |code: &str| {
        let mut python = Command::new("/usr/bin/python3");
        python.args(["-c", code, &read(file)]);
        python
    };
    if !python("import yaml")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        skip("python3-yaml is not installed");
        return None;
    }
    let code = "import json, sys, yaml; print(json.dumps(list(yaml.safe_load_all(sys.argv[1]))))";
    let output = finish(&mut python(code));
    assert!(output.status.success(), "{}", text(&output));
    Some(serde_json::from_slice(&output.stdout).unwrap())
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

pub(super) fn strings(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap()
}

/// The systemd unit.
pub(super) struct Unit(String);

impl Unit {
    pub(super) fn read() -> Unit {
        Unit(read("systemd/vnode-host.service"))
    }

    pub(super) fn get(&self, key: &str) -> &str {
        let mut lines = self.0.lines();
        lines
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
            .unwrap()
    }

    pub(super) fn words(&self, key: &str) -> Vec<String> {
        self.get(key).split(' ').map(str::to_owned).collect()
    }
}

/// The run-time settings in the Dockerfile.
pub(super) struct Image {
    pub(super) entrypoint: Vec<String>,
    pub(super) cmd: Vec<String>,
    pub(super) healthcheck: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    pub(super) volume: String,
}

impl Image {
    pub(super) fn read() -> Image {
        let file = read("docker/Dockerfile").replace("\\\n", " ");
        let get = |name: &str| {
            file.lines()
                .find_map(|line| line.strip_prefix(name))
                .unwrap()
        };
        let list = |json: &str| serde_json::from_str(json).unwrap();
        let pairs = get("ENV ")
            .split_whitespace()
            .map(|pair| pair.split_once('=').unwrap());
        Image {
            entrypoint: list(get("ENTRYPOINT ")),
            cmd: list(get("CMD ")),
            healthcheck: list(get("HEALTHCHECK ").split_once("CMD ").unwrap().1),
            env: pairs
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            volume: get("VOLUME ").into(),
        }
    }
}
