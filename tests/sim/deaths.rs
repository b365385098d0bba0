//! Crashes nodes at failpoints (`vnode_cluster::failpoint`), like a `kill -9` or a power loss at
//! that point.
//!
//! A node cannot be stopped in the middle of a simulation step, so it keeps running until the step
//! ends. To hide what it does meanwhile, its outgoing messages are dropped, and its disk and
//! directory are rolled back. After the step, `World` crashes the node in the usual way.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tests::copy;
use tokio::runtime::Handle;
use vnode_cluster::failpoint::tell_this_thread;

use crate::{board, disk};

/// Which node crashes when the failpoint is reached.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Victim {
    /// The node that reached the failpoint.
    Here,
    /// Crash the named node, regardless of which node reached the failpoint.
    Node(&'static str),
    /// Crash the Raft leader, regardless of which node reached the failpoint.
    Claimant,
}

/// An armed failpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trap {
    /// The name of the failpoint.
    pub(crate) place: &'static str,
    /// The number of times that the failpoint is reached before it triggers.
    pub(crate) passes: u64,
    pub(crate) victim: Victim,
}

/// The state for crashing nodes at failpoints.
pub(crate) struct Deaths {
    board: board::Shared,
    disks: BTreeMap<&'static str, disk::Shared>,
    /// The parent of all nodes' directories.
    directory: PathBuf,
    /// All simulated machines. When a node crashes, its links to them are cut.
    machines: RefCell<Vec<&'static str>>,
    trap: RefCell<Option<Trap>>,
    /// Whether the trap has triggered while there was no leader to crash.
    is_overdue: Cell<bool>,
    /// The node that crashed in the current step.
    dead: RefCell<Option<&'static str>>,
}

impl Deaths {
    /// Installs the failpoint hook for this thread.
    pub(crate) fn watch(
        board: &board::Shared,
        disks: &BTreeMap<&'static str, disk::Shared>,
        directory: &Path,
    ) -> Rc<Deaths> {
        let deaths = Rc::new(Deaths {
            board: board.clone(),
            disks: disks.clone(),
            directory: directory.to_path_buf(),
            machines: RefCell::default(),
            trap: RefCell::default(),
            is_overdue: Cell::default(),
            dead: RefCell::default(),
        });
        let watching = Rc::clone(&deaths);
        tell_this_thread(Some(Rc::new(move |place| watching.reached(place))));
        deaths
    }

    /// Removes the failpoint hook.
    pub(crate) fn end() {
        tell_this_thread(None);
    }

    /// Arms a failpoint. It is disarmed once it has crashed a node.
    pub(crate) fn arm(&self, trap: Trap, machines: &[&'static str]) {
        *self.machines.borrow_mut() = machines.to_vec();
        *self.trap.borrow_mut() = Some(trap);
    }

    /// Takes the name of the node that crashed in the last step. The caller must then pass it to
    /// [`Deaths::roll_back_directory`].
    pub(crate) fn take_dead(&self) -> Option<&'static str> {
        self.dead.borrow_mut().take()
    }

    /// Undoes the changes that a node made to its directory after it hit the failpoint.
    pub(crate) fn roll_back_directory(&self, node: &str) {
        let path = self.directory.join(node);
        fs::remove_dir_all(&path).unwrap();
        fs::rename(self.snapshot_path(node), path).unwrap();
    }

    fn snapshot_path(&self, node: &str) -> PathBuf {
        self.directory.join(format!("{node} at its death"))
    }

    fn reached(&self, place: &str) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let mut board = self.board.lock().unwrap();
        let Some(node) = board.on(runtime.id()) else {
            return;
        };
        if self.dead.borrow().is_some() {
            return;
        }
        board.add(&format!("at {place}"), 1);
        let mut trap = self.trap.borrow_mut();
        let is_here = |trap: &&mut Trap| trap.place == place || self.is_overdue.get();
        let Some(here) = trap.as_mut().filter(is_here) else {
            return;
        };
        if here.passes > 0 {
            here.passes -= 1;
            return;
        }
        let victim = match here.victim {
            Victim::Here => Some(node),
            Victim::Node(node) => Some(node),
            Victim::Claimant => board.claimant(),
        };
        // During an election, the crash moves to the first failpoint after it. This one may never
        // be reached again.
        self.is_overdue.set(victim.is_none());
        if let Some(victim) = victim {
            board.note(node, &format!("is at {place}; {victim} dies"));
            *trap = None;
            self.die(victim);
        }
    }

    /// Simulates a crash: halts the node's disk, snapshots its directory and cuts its outgoing
    /// links, so that nothing it does afterwards is visible.
    fn die(&self, node: &'static str) {
        *self.dead.borrow_mut() = Some(node);
        self.disks[node].lock().unwrap().halt();
        copy(&self.directory.join(node), &self.snapshot_path(node));
        for other in self.machines.borrow().iter().filter(|one| **one != node) {
            turmoil::partition_oneway(node, *other);
        }
    }
}
