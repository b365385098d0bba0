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
const RENAMED: [(&str, &str); 5] = [
    ("vnode_cluster::keeper", "vnode_cluster::reconnect"),
    (
        "vnode_runtime::client::connection",
        "vnode_runtime::connection",
    ),
    (
        "vnode_runtime::peer::inbound",
        "vnode_runtime::executor::incoming_link",
    ),
    (
        "vnode_runtime::peer::outbound",
        "vnode_runtime::executor::outgoing_link",
    ),
    (
        "vnode_runtime::replication::handover",
        "vnode_runtime::executor::handover",
    ),
];

/// Extends a log filter so that the module names of earlier releases still work. For each directive
/// that names such a module, it adds directives for the current log targets. Naming a submodule of
/// `vnode_host` selects the whole module.
pub fn expand_log_targets(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        let (target, rest) = split(directive);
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
        // A directive applies to every module whose path starts with its target. If several
        // directives apply, the one with the longest target wins.
        let decides = |old: &str| {
            let mut targets = filter.split(',').map(|other| split(other).0);
            old.starts_with(target)
                && !targets.any(|other| old.starts_with(other) && other.len() > target.len())
        };
        let renamed = RENAMED
            .iter()
            .filter(|(old, new)| decides(old) && !new.starts_with(target));
        directives.extend(renamed.map(|(_, new)| format!("{new}{rest}")));
        directives.push(directive.to_owned());
    }
    directives.join(",")
}

/// Splits a directive into its target and the rest.
fn split(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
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
    fn log_filter_uses_the_most_specific_directive_when_translating_old_module_names() {
        assert_eq!(
            expand("vnode_runtime::peer::inbound=off,vnode_runtime::peer=debug"),
            "vnode_runtime::executor::incoming_link=off,vnode_runtime::peer::inbound=off,\
             vnode_runtime::executor::outgoing_link=debug,vnode_runtime::peer=debug"
        );
        assert_eq!(expand("vnode_runtime=debug"), "vnode_runtime=debug");
    }

    #[test]
    fn log_filter_with_an_old_module_name_also_selects_the_renamed_module() {
        assert_eq!(
            expand("vnode_cluster::keeper=debug"),
            "vnode_cluster::reconnect=debug,vnode_cluster::keeper=debug"
        );
    }
}
