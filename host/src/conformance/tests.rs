use std::collections::BTreeSet;
use std::time::Duration;

use vnode_server::node::BUILT_IN;
use vnode_wasm::{Engine, Limits};

use super::*;

fn load(name: &str) -> Arc<Guest> {
    let limits = Limits {
        memory_bytes_max: 64 << 20,
        table_elements_max: 10_000,
        stack_bytes_max: 512 * 1024,
        command_budget: Duration::from_millis(200),
        host_calls_max: 10_000,
        reply_bytes_max: 4 << 20,
        component_bytes_max: 32 << 20,
        key_bytes_max: 4096,
        value_bytes_max: 1 << 20,
    };
    let (_, bytes) = BUILT_IN
        .iter()
        .find(|(built_in, _)| *built_in == name)
        .unwrap();
    Arc::new(Guest::load(&Engine::new(limits, 1).unwrap(), None, bytes).unwrap())
}

#[test]
fn built_in_guests_pass_conformance_and_together_exercise_every_check() {
    let mut passed = BTreeSet::new();
    let mut skipped = BTreeSet::new();
    for (name, _) in BUILT_IN {
        let guest = load(name);
        assert_eq!(warnings(&guest), [""; 0], "{name}");
        let findings = check(&guest);
        assert_eq!(findings.len(), 10, "{name}");
        for finding in findings {
            match finding.outcome {
                Outcome::Passed => passed.insert(finding.name),
                Outcome::Skipped => skipped.insert(finding.name),
                Outcome::Failed => panic!("{name}: {} {}", finding.name, finding.detail),
            };
        }
    }
    assert!(skipped.is_subset(&passed), "{skipped:?}");
}
