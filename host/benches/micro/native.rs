//! A native Rust implementation of the kv guest's GET and SET, used as the benchmark baseline. It
//! uses the same requests, rows, transactions and replies as the guest.

use std::collections::VecDeque;
use std::sync::Arc;

use vnode::request::{Replies, Request};
use vnode::service::{CommandStats, Ended, Service};
use vnode::{Call, Ran, Vnode};
use vnode_protocol::resp::write;
use vnode_wasm::{Scope, VnodeState};

use crate::rig::{BUDGET, Runner};

/// Runs commands through a vnode and its guest, as an executor does.
pub(crate) struct GuestRunner {
    pub(crate) vnode: Vnode,
    pub(crate) call: Call,
}

impl Runner for GuestRunner {
    fn run(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
    ) {
        while !mailbox.is_empty() {
            assert!(matches!(
                self.vnode
                    .run(&mut self.call, mailbox, replies, stats, BUDGET),
                Ran::All
            ));
        }
    }
}

/// Runs GET and SET directly on a vnode's state, without a WebAssembly guest.
pub(crate) struct Native {
    service: Arc<Service>,
    state: VnodeState,
    value: Vec<u8>,
    written: Vec<Box<Request>>,
}

impl Native {
    pub(crate) fn new(service: Arc<Service>, state: VnodeState) -> Native {
        Native {
            service,
            state,
            value: Vec::new(),
            written: Vec::new(),
        }
    }
}

impl Runner for Native {
    /// Runs the queued commands and commits their writes together, as a vnode with a guest does.
    /// This is correct only if no key occurs twice among the commands.
    fn run(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
    ) {
        let count = |request: &Request| {
            stats[usize::from(request.command)].count(Ended::Ok, request.arrived.elapsed());
        };
        for request in mailbox.drain(..) {
            let spec = self.service.first().command(request.command).unwrap();
            let scope = Scope {
                range: request.range,
                writes: spec.writes(),
                now_ms: request.now_ms,
                seed: request.id,
            };
            self.state.set_scope(scope);
            let key = request.words.get(1);
            if spec.writes() {
                let value = Some(request.words.get(2));
                let hash = request.hash;
                self.state.check_write(hash, key, value).unwrap();
                self.state.stage(hash, key, value).unwrap();
                self.written.push(request);
                continue;
            }
            self.value.clear();
            let found = self
                .state
                .read_committed(request.hash, key, &mut self.value)
                .unwrap();
            assert!(found);
            count(&request);
            replies.push(request.reply_to, None, |out| write::bulk(out, &self.value));
        }
        if self.written.is_empty() {
            return;
        }
        let commit = self.state.commit().unwrap();
        for request in self.written.drain(..) {
            count(&request);
            replies.push(request.reply_to, commit, |out| write::simple(out, "OK"));
        }
    }
}
