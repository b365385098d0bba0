//! States the order of this crate's modules, and checks their imports against it. The order also
//! applies to tests and re-exports.

mod checker;

use std::collections::BTreeSet;

use self::checker::{backward_imports, imports, rank, sources};

/// The crate's modules in dependency order. A module and its submodules may import only from the
/// modules listed before it.
const ORDER: &str = "
    args trace spans stats failure request seeds order op caller tag strong replica origin atomic
    retry runaways excerpt outcome streaks memory_budget procedure_pool
    field_names guest_version figures guard comparison service procedure
    dry_run runner rooms transaction tasks backup files index_update history stored_reply
    rows serial cold job replay touched shared_instances frames trial replication commit
    typed participant contained turn batch admission vnode call compat golden";

#[test]
fn modules_import_only_from_modules_listed_earlier_in_the_dependency_order() {
    assert_eq!(backward_imports(ORDER, &sources()), BTreeSet::new());
}

#[test]
fn imports_use_the_full_path_of_the_defining_module() {
    for (file, code) in sources() {
        assert!(
            !code.contains("super::super")
                && (file.contains('/') || !code.contains("\nuse super::")),
            "{file} must import other modules through `crate::`"
        );
        for path in imports(&code) {
            assert!(
                rank(ORDER, &path).is_some(),
                "{file} imports {path} through `lib.rs`"
            );
        }
    }
}
