//! States the order of this crate's modules, and checks their imports against it.
//!
//! The items of `lib.rs`, such as [`Runtime`](crate::Runtime), are available to all modules. Tests
//! may import anything. A `pub use` only keeps a released path, so it does not count, but no module
//! may import through it.

use std::collections::BTreeSet;
use std::path::Path;

/// A module may import only from the modules before it.
const ORDER: &str = "
    blocking signal outbox transfer limits clock
    peer scheduler registry node_info observe pubsub
    replication keyspace strong router
    connection executor client event_loop
    expiry tasks backup install compat fuzz";

/// The files that import from a later module, because a released type names one of its types.
const EXCEPTIONS: [(&str, &str, &str); 3] = [
    (
        "peer/rpc.rs",
        "replication",
        "`Rpc` carries a `Summary` and a `Manifest`",
    ),
    (
        "scheduler/inbox.rs",
        "client",
        "`Message::Move` carries a `Moving`",
    ),
    (
        "scheduler/inbox.rs",
        "executor",
        "`Message::Inspect` takes the `Executor`",
    ),
];

/// The released paths that only re-export items of a later module.
const ALIASES: [&str; 5] = [
    "registry::install",
    "replication::handover",
    "scheduler::blocking_pool::BlockingPool",
    "scheduler::blocking_pool::PoolJob",
    "scheduler::executor",
];

/// The paths after `crate::` in the code outside tests, with one level of braces expanded.
fn imports(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = code.lines().map(str::trim);
    let lines = lines.filter(|line| !line.starts_with("//") && !line.starts_with("pub use "));
    let code = lines.collect::<Vec<_>>().join(" ");
    let mut paths = Vec::new();
    for rest in code.split("crate::").skip(1) {
        let is_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
        let (path, rest) = rest.split_at(rest.find(|c| !is_path(c)).unwrap_or(rest.len()));
        let group = rest
            .strip_prefix('{')
            .and_then(|group| group.split(';').next());
        paths.extend(
            group
                .unwrap_or("")
                .split(',')
                .map(|name| format!("{path}{}", name.trim_matches([' ', '}']))),
        );
    }
    paths
}

/// Adds the name and text of each file under `folder`, except test code.
fn read_sources(folder: &Path, prefix: &str, sources: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{prefix}{}", path.file_name().unwrap().display());
        match path.file_stem().unwrap().to_str().unwrap() {
            "tests" | "fixture" | "module_order" | "lib" => {}
            _ if path.is_dir() => read_sources(&path, &format!("{name}/"), sources),
            _ => sources.push((name, std::fs::read_to_string(path).unwrap())),
        }
    }
}

#[test]
fn modules_import_only_from_earlier_modules() {
    let rank = |module: &str| ORDER.split_whitespace().position(|one| one == module);
    let (mut sources, mut backward) = (Vec::new(), BTreeSet::new());
    read_sources(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        "",
        &mut sources,
    );
    for (file, source) in &sources {
        let own = rank(file.split(['/', '.']).next().unwrap());
        assert!(own.is_some(), "add the module of {file} to ORDER");
        for path in imports(source) {
            let is_alias = ALIASES.iter().any(|alias| path.starts_with(alias));
            assert!(!is_alias, "{file} imports through the alias {path}");
            let module = path.split("::").next().unwrap();
            if rank(module) > own {
                backward.insert(format!("{file} imports {module}"));
            }
        }
    }
    let allowed = EXCEPTIONS.map(|(file, module, _)| format!("{file} imports {module}"));
    assert_eq!(backward, BTreeSet::from(allowed));
}

#[test]
fn imports_are_found_in_groups_and_expressions_but_not_in_comments_or_re_exports() {
    let source =
        "use crate::{a,\n b::C};\n// crate::d\npub use crate::e;\nfn f() { crate::g::h() }";
    assert_eq!(imports(source), ["a", "b::C", "g::h"]);
}
