//! Transactions whose caller dies, and other features while such a transaction holds entities.

use tests::{Cluster, Node, arg, eventually, guest};

use super::{die_at, is_interrupted, items, persist, tellers, transact};
use crate::strong::await_in_sync;
use crate::strong::nemesis::operate;
use crate::swap::await_service_version;
use crate::web::host;

pub(super) const PREPARED: &str = "txn-prepared";
pub(super) const DECIDED: &str = "txn-decided";

/// The node that dies.
const CALLER: usize = 3;

/// The range of a list, and the name of its primary.
fn place(node: &Node, list: &str) -> (i64, String) {
    let copies = node
        .client()
        .run(&format!("VNODE.PREFLIST {list} SERVICE teller"));
    let primary = copies.items().remove(0).items();
    (primary[0].int(), primary[1].text())
}

/// Keeps a transaction in doubt for as long as a test likes. The only copy of its deciding entity,
/// which is the last in hash order, is on the caller's node.
pub(super) struct Doubt {
    cluster: Cluster,
    held: Vec<String>,
    deciding: Vec<String>,
}

impl Doubt {
    pub(super) fn start() -> Doubt {
        let cluster = tellers(&["--n", "1"]);
        let (mut held, mut deciding) = (Vec::new(), Vec::new());
        for list in (0..200).map(|nth| format!("l{nth}")) {
            let (range, primary) = place(cluster.node(1), &list);
            match (range, primary == cluster.node(CALLER).name) {
                (1..=9, false) => held.push(list),
                (10..=14, true) => deciding.push(list),
                _ => {}
            }
        }
        Doubt {
            cluster,
            held,
            deciding,
        }
    }

    pub(super) fn node(&self) -> &Node {
        self.cluster.node(1)
    }

    pub(super) fn held_list(&mut self) -> String {
        self.held.pop().unwrap()
    }

    pub(super) fn deciding_list(&mut self) -> String {
        self.deciding.pop().unwrap()
    }

    pub(super) fn interrupt(&mut self, point: &str, script: &str) {
        die_at(&mut self.cluster, CALLER, point, &["TRANSACT", script]);
    }

    /// Commits the commands with a write to a deciding list, but leaves them unresolved.
    fn commit(&mut self, commands: &str) {
        let last = self.deciding_list();
        self.interrupt(DECIDED, &format!("atomic {commands}, PUSH {last} 1"));
    }

    #[track_caller]
    pub(super) fn assert_held(&self, list: &str) {
        let reply = self
            .node()
            .client()
            .run(&format!("VNODE.WITH TIMEOUT 200 -- ITEMS {list}"));
        assert!(is_interrupted(&reply), "{list} is not held: {reply:?}");
    }

    pub(super) fn end(&mut self) {
        self.cluster.restart(CALLER);
        self.cluster.agree();
        await_in_sync(&self.cluster);
    }

    fn await_items(&self, lists: &[&str], expected: &str) {
        eventually(expected, || {
            (items(self.node(), lists) == expected).then_some(())
        });
    }
}

#[test]
fn the_other_nodes_finish_the_transaction_of_a_dead_caller_and_a_retry_applies_it_once() {
    let mut cluster = tellers(&[]);
    for (point, left) in [(PREPARED, "[]"), (DECIDED, "[1]"), ("txn-resolved", "[1]")] {
        let lists = Vec::from_iter((0..8).map(|nth| format!("{point}{nth}")));
        let lists = Vec::from_iter(lists.iter().map(String::as_str));
        let pushes = Vec::from_iter(lists.iter().map(|list| format!("PUSH {list} 1")));
        let script = format!(
            "ITEMS {point}0; atomic {}, ITEMS {point}1",
            pushes.join(", ")
        );
        let words = ["VNODE.WITH", "ID", point, "--", "TRANSACT", &script];
        let all = |each: &str| format!("[{}]", [each; 8].join(", "));

        die_at(&mut cluster, CALLER, point, &words);
        assert_eq!(items(cluster.node(1), &lists), all(left), "{point}");
        for node in cluster.alive() {
            assert_eq!(persist(node, &words).text(), "[[], [1]]", "{point}");
            assert_eq!(items(node, &lists), all("[1]"), "{point}");
        }
        cluster.restart(CALLER);
        await_in_sync(&cluster);

        // The first list was read before the transaction, and the second one within it.
        let erased = lists[usize::from(point == DECIDED)];
        host(
            cluster.node(1),
            &format!("entity erase teller {erased} --yes"),
        );
        let reply = persist(cluster.node(1), &words);
        assert!(reply.is_error("ERASED"), "{point}: {reply:?}");
    }
}

#[test]
fn timers_messages_and_deadlines_follow_the_outcome_of_a_transaction() {
    let mut doubt = Doubt::start();
    for (point, expected) in [
        (PREPARED, "[[9], [], [], [8]]"),
        (DECIDED, "[[1, 9], [3], [4], [5, 8]]"),
    ] {
        let [busy, lent, reminded, sender, told, clock] = [(); 6].map(|()| doubt.held_list());
        let last = doubt.deciding_list();
        doubt.node().client().run(&format!("LEND {lent} 7 500"));
        let script = format!(
            "atomic PUSH {busy} 1, LEND {lent} 2 500, LEND {lent} 3 3600000, \
             REMIND {reminded} 4 0, TELL {sender} {told} 5, PUSH {last} 1"
        );
        doubt.interrupt(point, &script);
        let script = format!("TELL {clock} {busy} 9; REMIND {clock} 0 600");
        assert_eq!(transact(doubt.node(), &script), "[]");
        doubt.await_items(&[&clock], "[[0]]");
        assert_eq!(items(doubt.node(), &[&told]), "[[]]");
        doubt.assert_held(&lent);
        doubt.end();
        // Messages between two entities arrive in order, so this one comes last.
        persist(
            doubt.node(),
            &["VNODE.WITH", "ID", point, "--", "TELL", &sender, &told, "8"],
        );
        doubt.await_items(&[&busy, &lent, &reminded, &told], expected);
    }
}

#[test]
fn a_full_quota_refuses_a_new_transaction_as_a_whole_but_not_one_that_has_committed() {
    let mut doubt = Doubt::start();
    let list = doubt.held_list();
    doubt.commit(&format!("PUSH {list} 1"));
    let primary = place(doubt.node(), &list).1;
    let mut neighbours = doubt
        .held
        .iter()
        .filter(|one| place(doubt.node(), one).1 == primary);
    let (filler, mut bytes) = (neighbours.next().unwrap().clone(), 100_000);
    eventually("the quota to be set", || {
        let set = doubt
            .node()
            .cli(&["quota", "set", "teller", "--storage", "64KiB"]);
        set.status.success().then_some(())
    });
    eventually("the quota to be reached", || {
        bytes += 100;
        doubt
            .node()
            .client()
            .run(&format!("PAD {filler} {bytes}"))
            .is_error("OOM")
            .then_some(())
    });
    doubt.end();
    let last = doubt.deciding_list();
    assert_eq!(items(doubt.node(), &[&list, &last]), "[[1], []]");
    let refusal = transact(
        doubt.node(),
        &format!("atomic PUSH {list} 2, PUSH {last} 2"),
    );
    assert!(refusal.starts_with("OOM"), "{refusal}");
    assert_eq!(items(doubt.node(), &[&list, &last]), "[[1], []]");
}

#[test]
fn a_held_entity_stays_held_when_it_moves_to_another_node_and_when_that_restarts() {
    let mut doubt = Doubt::start();
    let mut lists = doubt.held.iter();
    let list = lists
        .find(|one| place(doubt.node(), one).1 == "node2@test")
        .unwrap()
        .clone();
    let fourth = doubt.cluster.add(&[]);
    doubt.cluster.join(fourth);
    doubt.commit(&format!("PUSH {list} 1"));
    operate(
        &doubt.cluster,
        &[&["cluster", "replace", "node2@test", "node4@test"]],
    );
    operate(
        &doubt.cluster,
        &[&["cluster", "plan"], &["cluster", "commit"]],
    );
    eventually("the list to move", || {
        (place(doubt.node(), &list).1 == "node4@test").then_some(())
    });
    doubt.assert_held(&list);
    doubt.cluster.kill(fourth);
    doubt.cluster.restart(fourth);
    doubt.assert_held(&list);
    doubt.cluster.restart(CALLER);
    assert_eq!(items(doubt.node(), &[&list]), "[[1]]");
}

#[test]
fn a_guard_compares_the_commands_of_a_transaction_and_the_old_writes_outlast_the_rollback() {
    let mut doubt = Doubt::start();
    let (list, last, other) = (
        doubt.held_list(),
        doubt.deciding_list(),
        guest("teller-other"),
    );
    host(
        doubt.node(),
        &format!(
            "guest upgrade teller {} --all-at-once --soak 1h",
            arg(&other)
        ),
    );
    await_service_version(doubt.cluster.nodes(), "teller", "2");
    doubt.interrupt(DECIDED, &format!("atomic PUSH {list} 1, PUSH {last} 1"));
    eventually("the rollback", || {
        let rollout = doubt.node().json("/v1/services/teller/rollouts/current");
        (rollout["state"] == "rolled-back").then_some(())
    });
    doubt.end();
    assert_eq!(items(doubt.node(), &[&list, &last]), "[[1], [1]]");
}
