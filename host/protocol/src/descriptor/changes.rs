//! Compares two guest descriptors for their effect on clients and stored values.
//!
//! Changes that are irreversible, or that would break clients of the old version, need `--force`.

use serde::Serialize;

use super::{CommandSpec, Descriptor};

/// The difference between two versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Changes {
    /// Commands that only the new version has.
    pub added: Vec<String>,
    /// Commands that only the old version has.
    pub removed: Vec<String>,
    /// Commands that both versions have but declare differently.
    pub changed: Vec<Changed>,
    /// Why the upgrade needs `--force`; empty if it does not.
    pub needs_force: Vec<String>,
}

/// A command that two versions declare differently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Changed {
    /// The name of the command.
    pub command: String,
    /// The differences, each like `arity 2 -> 3`.
    pub what: Vec<String>,
}

impl Changes {
    /// Computes what changes when `new` replaces `old`. `stores_from` is the oldest schema that the
    /// new version can convert its writes to.
    pub fn new(old: &Descriptor, new: &Descriptor, stores_from: u32) -> Changes {
        let mut changes = Changes::default();
        for spec in &new.commands {
            match old.command(&spec.name) {
                None => changes.added.push(spec.name.clone()),
                Some((_, before)) => changes.compare(before, spec),
            }
        }
        for spec in &old.commands {
            if new.command(&spec.name).is_none() {
                let name = &spec.name;
                changes.needs_force.push(format!(
                    "command {name} is removed; calls to it will be refused"
                ));
                changes.removed.push(spec.name.clone());
            }
        }
        if new.merge != old.merge {
            changes.needs_force.push(format!(
                "concurrent writes are merged by {} instead of {}; replicas that run different \
                 versions would diverge",
                word(&new.merge),
                word(&old.merge)
            ));
        }
        if new.schema_reads_from > old.schema_writes {
            changes.needs_force.push(format!(
                "the new version reads only schema {} and newer, but stored values have schema {} \
                 and would be unreadable",
                new.schema_reads_from, old.schema_writes
            ));
        } else if new.schema_writes < old.schema_writes {
            changes.needs_force.push(format!(
                "the new version reads schemas up to {}, but stored values have schema {}, so \
                 reads of them would be refused",
                new.schema_writes, old.schema_writes
            ));
        } else if stores_from > old.schema_writes {
            changes.needs_force.push(format!(
                "the new version stores schema {stores_from}, but the old version reads only up \
                 to schema {}, so a rollback could not read the stored values. First roll out a \
                 version that reads both schemas, or use a version that can convert its writes to \
                 the old schema",
                old.schema_writes
            ));
        }
        changes
    }

    fn compare(&mut self, old: &CommandSpec, new: &CommandSpec) {
        let mut what = Vec::new();
        let mut differs = |name: &str, old: String, new: String| {
            let differs = old != new;
            if differs {
                what.push(format!("{name} {old} -> {new}"));
            }
            differs
        };
        // Routing and aggregation must match in both versions, or clients would see alternating
        // behaviour during the rollout.
        let routing = [
            ("kind", word(&old.kind), word(&new.kind)),
            ("keys", word(&old.keys), word(&new.keys)),
            ("aggregate", word(&old.aggregate), word(&new.aggregate)),
        ];
        let mut is_rerouted = false;
        for (name, old, new) in routing {
            is_rerouted |= differs(name, old, new);
        }
        let narrower = !admits(old.arity, new.arity);
        differs("arity", old.arity.to_string(), new.arity.to_string());
        differs("blind", old.blind.to_string(), new.blind.to_string());
        differs("replicas", word(&old.quorum), word(&new.quorum));
        let name = &new.name;
        if is_rerouted {
            self.needs_force.push(format!(
                "command {name} is routed differently in the new version; while both versions \
                 run, clients see a mix of both behaviours"
            ));
        }
        if narrower {
            self.needs_force.push(format!(
                "command {name} has a stricter arity; some calls that are valid now will be refused"
            ));
        }
        if !what.is_empty() {
            self.changed.push(Changed {
                command: name.clone(),
                what,
            });
        }
    }
}

/// Whether arity `new` accepts every argument count that arity `old` accepts. -N is N or more.
pub(crate) fn admits(old: i32, new: i32) -> bool {
    match (old, new) {
        (old, new) if old == new => true,
        (_, new) if new < 0 => new.unsigned_abs() <= old.unsigned_abs(),
        _ => false,
    }
}

/// Formats a value as it appears in the JSON API.
fn word<T: Serialize>(value: &T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        Ok(other) => other.to_string(),
        Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Aggregate, CommandKind, KeyRange, MergePolicy, Quorum};
    use super::*;

    fn command(name: &str, arity: i32) -> CommandSpec {
        CommandSpec {
            name: name.into(),
            summary: String::new(),
            syntax: String::new(),
            arity,
            kind: CommandKind::Write,
            keys: Some(KeyRange {
                first: 1,
                last: 1,
                step: 1,
                prefix: String::new(),
            }),
            blind: false,
            aggregate: Aggregate::Single,
            quorum: Quorum::default(),
        }
    }

    fn guest(commands: Vec<CommandSpec>) -> Descriptor {
        Descriptor {
            name: "kv".into(),
            version: "1".into(),
            schema_reads_from: 1,
            schema_writes: 1,
            merge: MergePolicy::Siblings,
            commands,
            quorum: Quorum::default(),
        }
    }

    #[test]
    fn guest_upgrade_that_adds_commands_or_relaxes_an_arity_does_not_need_the_force_flag() {
        let old = guest(vec![command("GET", 2), command("SET", 3)]);
        let new = guest(vec![
            command("SET", -3),
            command("TTL", 2),
            command("GET", 2),
        ]);
        let changes = Changes::new(&old, &new, 1);
        assert_eq!(changes.added, ["TTL"]);
        assert_eq!(changes.removed, Vec::<String>::new());
        assert_eq!(changes.changed[0].what, ["arity 3 -> -3"]);
        assert_eq!(changes.needs_force, Vec::<String>::new());
    }

    #[test]
    fn guest_upgrade_that_breaks_clients_or_stored_values_needs_the_force_flag() {
        let old = guest(vec![command("GET", 2), command("SET", -3)]);
        let reasons = |new: &Descriptor| Changes::new(&old, new, new.schema_writes).needs_force;
        let cases: [(&str, Descriptor); 6] = [
            ("removed", guest(vec![command("GET", 2)])),
            (
                "stricter arity",
                guest(vec![command("GET", 2), command("SET", 3)]),
            ),
            (
                "routed differently",
                guest(vec![
                    CommandSpec {
                        kind: CommandKind::Read,
                        ..command("GET", 2)
                    },
                    command("SET", -3),
                ]),
            ),
            (
                "merged by last-write",
                Descriptor {
                    merge: MergePolicy::LastWrite,
                    ..old.clone()
                },
            ),
            (
                "a rollback could not read",
                Descriptor {
                    schema_writes: 2,
                    ..old.clone()
                },
            ),
            (
                "unreadable",
                Descriptor {
                    schema_reads_from: 2,
                    schema_writes: 2,
                    ..old.clone()
                },
            ),
        ];
        let newer = Descriptor {
            schema_writes: 2,
            ..old.clone()
        };
        let back = Changes::new(&newer, &old, 1).needs_force;
        assert!(back.len() == 1 && back[0].contains("refused"), "{back:?}");
        // `--force` is not needed if the new version can convert its writes back to the old schema.
        assert_eq!(
            Changes::new(&old, &newer, 1).needs_force,
            Vec::<String>::new()
        );
        for (words, new) in cases {
            let reasons = reasons(&new);
            assert!(
                reasons.len() == 1 && reasons[0].contains(words),
                "{words}: {reasons:?}"
            );
        }
    }
}
