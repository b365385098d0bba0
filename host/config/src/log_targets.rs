//! Translates the module names of earlier releases in log filters to the current log targets.

/// Maps each module of release 0.1.0's `vnode_host` crate to the log targets that its code uses
/// now.
const MOVED: [(&str, &[&str]); 12] = [
    ("config", &["vnode_config"]),
    (
        "coordinator",
        &[
            "vnode_runtime",
            "vnode_handoff",
            "vnode_rollout",
            "vnode_server::health",
        ],
    ),
    ("data_dir", &["vnode_store::data_dir"]),
    ("executor", &["vnode_runtime"]),
    ("http", &["vnode_server::http"]),
    ("library", &["vnode_wasm::component_store"]),
    ("metrics", &["vnode_server::metrics"]),
    ("node", &["vnode_server"]),
    ("resp", &["vnode_protocol"]),
    ("store", &["vnode_store"]),
    // The trailing `::` is needed because log targets match by prefix. `vnode` alone would select
    // every `vnode_*` crate.
    ("vnode", &["vnode::"]),
    ("wasm", &["vnode_wasm", "vnode_replica"]),
];

/// Maps log targets of release 0.1.1 whose modules have been renamed to their current names.
const RENAMED: [(&str, &str); 1] = [("vnode_cluster::keeper", "vnode_cluster::reconnect")];

/// Extends a log filter so that the module names of earlier releases still work. For each directive
/// that names such a module, it adds directives for the current log targets. Naming a submodule of
/// `vnode_host` selects the whole module.
pub fn expand_log_targets(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        let (target, rest) =
            directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
        let mut path = target.split("::");
        if path.next() == Some("vnode_host") {
            let module = path.next();
            let moved = MOVED
                .iter()
                .filter(|(old, _)| module.is_none_or(|module| module == *old));
            directives.extend(
                moved
                    .flat_map(|(_, new)| *new)
                    .map(|new| format!("{new}{rest}")),
            );
        }
        let renamed = RENAMED.iter().filter(|(old, _)| target == *old);
        directives.extend(renamed.map(|(_, new)| format!("{new}{rest}")));
        directives.push(directive.to_owned());
    }
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::expand_log_targets as expand;

    #[test]
    fn old_module_names_in_a_log_filter_select_the_crates_that_replaced_them() {
        assert_eq!(
            expand("warn,vnode_host::store::flush=debug"),
            "warn,vnode_store=debug,vnode_host::store::flush=debug"
        );
        let all = expand("vnode_host=trace");
        assert!(
            all.contains("vnode_handoff=trace") && all.contains("vnode::=trace"),
            "{all}"
        );
        assert!(!all.contains("vnode_cluster"), "{all}");
        assert_eq!(expand("info,vnode_cluster=off"), "info,vnode_cluster=off");
    }

    #[test]
    fn the_old_name_of_a_renamed_module_selects_its_new_name() {
        assert_eq!(
            expand("vnode_cluster::keeper=debug"),
            "vnode_cluster::reconnect=debug,vnode_cluster::keeper=debug"
        );
    }
}
