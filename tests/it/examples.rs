//! The example applications, each through a kill, a join and a rollout.

mod board;
mod chat;
mod checkout;
mod poll;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tests::{Cluster, arg, guest};

use crate::strong::{SMALL, await_in_sync};
use crate::web::{cluster_of, host};

/// Three nodes on disk that serve an example.
struct Example {
    name: &'static str,
    cluster: Cluster,
}

impl Example {
    fn start(name: &'static str) -> Example {
        let cluster = cluster_of(3, name, SMALL);
        Example { name, cluster }
    }

    /// Kills the second node, and starts it again after `meanwhile`.
    fn kill(&mut self, meanwhile: impl FnOnce()) {
        self.cluster.kill(2);
        meanwhile();
        self.cluster.restart(2);
        await_in_sync(&self.cluster);
    }

    fn join(&mut self) {
        let fourth = self.cluster.add(&[]);
        self.cluster.join(fourth);
        self.cluster.commit();
        await_in_sync(&self.cluster);
    }

    /// Rolls out the same code with another digest. The nodes need not compile it again.
    fn roll_out(&self) {
        const CUSTOM_SECTION: &[u8] = b"\0\x0d\x0cvnode-source";
        let (file, node) = (
            self.cluster.folder().join("next.wasm"),
            self.cluster.node(1),
        );
        let component = std::fs::read(guest(self.name)).unwrap();
        std::fs::write(&file, [&component, CUSTOM_SECTION].concat()).unwrap();
        host(
            node,
            &format!(
                "guest upgrade {} {} --soak 200ms --wait",
                self.name,
                arg(&file)
            ),
        );
        let rollout = node.json(&format!("/v1/services/{}/rollouts/current", self.name));
        assert_eq!(rollout["state"], "done");
    }
}

/// Tells a test's threads to stop, also when the test fails.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}
