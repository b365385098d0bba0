//! Checks that the crate's modules import each other without a cycle.

use std::path::Path;

/// The modules, lowest first. A module and its submodules may import only the modules before it.
const ORDER: &str = "\
    args trace stats failure request seeds order op caller tag strong replica origin \
    guest_version figures guard comparison service dry_run runner transaction tasks backup \
    rows serial cold job outcome touched shared_instances frames trial replication commit \
    typed turn batch admission vnode call compat golden layers";

/// The code in a module's files, without comments.
fn code(path: &Path) -> String {
    if let Ok(files) = path.read_dir() {
        return files.map(|file| code(&file.unwrap().path())).collect();
    }
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines = text.lines().filter(|line| !line.trim().starts_with("//"));
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
fn modules_import_only_the_modules_below_them() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let order: Vec<&str> = ORDER.split(' ').collect();
    for file in source.read_dir().unwrap() {
        let path = file.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        if matches!(module, "lib" | "layers") {
            continue;
        }
        let rank = order.iter().position(|one| *one == module).expect(module);
        let code = code(&path);
        assert!(
            !code.contains("super::super") && (path.is_dir() || !code.contains("\nuse super::")),
            "{module} must import other modules through `crate::`"
        );
        for import in code.split("crate::").skip(1) {
            let names = match import.strip_prefix('{') {
                Some(group) => group.split('}').next().unwrap(),
                None => import.split([':', ';']).next().unwrap(),
            };
            for name in names.split(',').map(str::trim) {
                assert!(order[..=rank].contains(&name), "{module} imports {name}");
            }
        }
    }
}
