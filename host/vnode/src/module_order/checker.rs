//! Finds the imports that break a crate's module order. `vnode-runtime` includes this file too.

use std::collections::BTreeSet;
use std::path::Path;

/// A file's path below `src/`, and its text.
pub(super) type Source = (String, String);

/// The files of the crate under test, without their comments. Leaves out `lib.rs` and the
/// `module_order` module.
pub(super) fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    read_sources(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        "",
        &mut sources,
    );
    sources
}

fn read_sources(folder: &Path, prefix: &str, sources: &mut Vec<Source>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{prefix}{}", path.file_name().unwrap().display());
        match path.file_stem().unwrap().to_str().unwrap() {
            "module_order" | "lib" => {}
            _ if path.is_dir() => read_sources(&path, &format!("{name}/"), sources),
            _ => {
                let text = std::fs::read_to_string(path).unwrap();
                sources.push((name, without_lines(&text, "//")));
            }
        }
    }
}

/// Removes the lines that start with `prefix`, after any indentation.
pub(super) fn without_lines(text: &str, prefix: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim().starts_with(prefix));
    lines.collect::<Vec<_>>().join("\n")
}

/// The paths after `crate::` in `code`, with one level of braces expanded.
pub(super) fn imports(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for rest in code.split("crate::").skip(1) {
        let is_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
        let (path, rest) = rest.split_at(rest.find(|c| !is_path(c)).unwrap_or(rest.len()));
        let group = rest.strip_prefix('{').unwrap_or("").split(';').next();
        let names = group.unwrap().trim_end_matches([' ', '\n', ',', '}']);
        for name in names.split(',') {
            paths.push(format!("{path}{}", name.trim_matches([' ', '\n', '}'])));
        }
    }
    paths
}

/// The top-level module of a file or of an imported path.
fn module_of(path: &str) -> &str {
    path.split(['/', '.', ':']).next().unwrap()
}

/// Finds the module that `path` belongs to, and returns its position in `order`. `path` is a file
/// path or an import path.
pub(super) fn rank(order: &str, path: &str) -> Option<usize> {
    order
        .split_whitespace()
        .position(|one| one == module_of(path))
}

/// Each import from a later module of `order`, as "FILE imports MODULE".
pub(super) fn backward_imports(order: &str, sources: &[Source]) -> BTreeSet<String> {
    let mut backward = BTreeSet::new();
    for (file, code) in sources {
        let own = rank(order, file);
        assert!(own.is_some(), "add the module of {file} to ORDER");
        for path in imports(code) {
            if rank(order, &path) > own {
                backward.insert(format!("{file} imports {}", module_of(&path)));
            }
        }
    }
    backward
}
