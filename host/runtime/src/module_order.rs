//! Lists this crate's modules in dependency order, and checks their imports against that order.
//!
//! The items of `lib.rs`, such as [`Runtime`](crate::Runtime), are available to all modules. Tests
//! may import anything. A `pub use` exists only to keep a released path working, so it is not
//! checked, but no module may import through it.

#[path = "../../vnode/src/module_order/checker.rs"]
mod checker;

use std::collections::BTreeSet;

use self::checker::{backward_imports, imports, sources, without_lines};

/// A module may import only from the modules before it.
const ORDER: &str = "
    blocking heap signal outbox transfer limits clock secrets
    peer scheduler registry node_info observe outbound pubsub
    replication keyspace strong router
    connection executor client event_loop
    expiry quotas tasks backup install compat fuzz";

/// The files that may violate `ORDER`. Each defines a released API type that refers to a type in a
/// later module.
const EXCEPTIONS: [(&str, &str, &str); 3] = [
    (
        "peer/rpc/legacy.rs",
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

/// Public paths that are kept for compatibility. They only re-export items from a module that comes
/// later in `ORDER`.
const ALIASES: [&str; 5] = [
    "registry::install",
    "replication::handover",
    "scheduler::blocking_pool::BlockingPool",
    "scheduler::blocking_pool::PoolJob",
    "scheduler::executor",
];

fn is_test_file(file: &str) -> bool {
    file.split(['/', '.'])
        .any(|name| matches!(name, "tests" | "fixture"))
}

/// Returns the part of a source file whose imports are checked: everything except tests and
/// re-exports.
fn checked_part(code: &str) -> String {
    let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap();
    without_lines(code, "pub use ")
}

#[test]
fn modules_import_only_from_modules_that_come_earlier_in_the_declared_order() {
    let mut sources = sources();
    sources.retain(|(file, _)| !is_test_file(file));
    for (file, code) in &mut sources {
        *code = checked_part(code);
        for path in imports(code) {
            let is_alias = ALIASES.iter().any(|alias| path.starts_with(alias));
            assert!(!is_alias, "{file} imports through the alias {path}");
        }
    }
    let allowed = EXCEPTIONS.map(|(file, module, _)| format!("{file} imports {module}"));
    assert_eq!(backward_imports(ORDER, &sources), BTreeSet::from(allowed));
}

#[test]
fn imports_are_found_in_groups_and_expressions_but_not_in_comments_or_re_exports() {
    let source =
        "use crate::{a,\n b::C};\n// crate::d\npub use crate::e;\nfn f() { crate::g::h() }";
    let code = checked_part(&without_lines(source, "//"));
    assert_eq!(imports(&code), ["a", "b::C", "g::h"]);
}
