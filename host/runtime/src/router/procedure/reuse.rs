//! Answers a web client's call with the result of an earlier run, if a new run would give the same.
//! See `docs/internals/cache.md`.

use std::sync::Arc;
use std::time::Duration;

use vnode::guest_version::GuestVersion;
use vnode::service::{Ended, Service};
use vnode_access::app::derive;
use vnode_protocol::descriptor::{CommandKind, CommandSpec};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::ClusterMap;
use vnode_ring::rollout::Stage;
use vnode_wasm::usage::Usage;

use super::calls::Footprint;
use super::{Input, Invoke, Liveness, Outcome};
use crate::Runtime;
use crate::registry::command_table::CommandTable;
use crate::router::atomic::Ranges;
use crate::router::results::{Entry, Key, Lookup, Target};

/// A call whose result may be cached.
pub(super) struct Reusable<'a> {
    runtime: &'a Arc<Runtime>,
    version: &'a Arc<GuestVersion>,
    target: GuestCommand,
    is_procedure: bool,
    executor: Option<usize>,
    epoch: u64,
    caller: Option<Arc<str>>,
    /// Whether it has an idempotency key. Its transactions then depend on its earlier attempts.
    has_token: bool,
    /// The key under which it looks for a result.
    key: Key,
}

/// What the cache has for a call.
pub(super) enum Found {
    Result(Outcome),
    /// The call must run, and record what it uses if this is true.
    Nothing(bool),
}

/// Whether a rollout has not yet reached all partitions. The cache is bypassed then, because the
/// rollout needs to observe the service's calls.
fn is_changing(map: &ClusterMap, service: &str) -> bool {
    let rollout = map.versions().get(service).and_then(|one| one.under_way());
    rollout.is_some_and(|one| one.stage != Stage::Done)
}

impl<'a> Reusable<'a> {
    /// Returns `None` if the call can neither use nor fill the cache.
    pub(super) fn of(
        runtime: &'a Arc<Runtime>,
        (table, service, spec): (&'a CommandTable, &Service, &CommandSpec),
        invoke: &Invoke,
    ) -> Option<Reusable<'a>> {
        let (target, is_procedure) = (invoke.target, table.is_procedure(invoke.target));
        let may_only_read = match &invoke.input {
            Input::Args(_) => is_procedure || spec.kind == CommandKind::Read,
            Input::Request(request) => request.method == "GET" && request.body.is_empty(),
        };
        let version = table.guest_version(target.service)?;
        let is_of_web_client = invoke.address.is_some()
            && matches!(invoke.liveness, Liveness::None | Liveness::Watched);
        if !(may_only_read && is_of_web_client && version.guest.manifest().reports_usage) {
            return None;
        }
        let view = runtime.view();
        let epoch = (!is_changing(view.map(), service.name())).then(|| view.map().epoch())?;
        let inputs = (runtime.router.results).inputs(epoch, (target.service, target.command))?;
        let mut call = Reusable {
            runtime,
            version,
            target,
            is_procedure,
            executor: invoke.executor,
            epoch,
            caller: invoke.caller.clone(),
            has_token: invoke.token.is_some(),
            key: Key::default(),
        };
        call.key = call.key_for(&invoke.input, inputs);
        Some(call)
    }

    fn place(&self) -> Target {
        (self.target.service, self.target.command)
    }

    fn key_for(&self, input: &Input, used: Usage) -> Key {
        key_of(
            (self.place(), self.has_token),
            self.caller.as_deref(),
            input,
            used,
        )
    }

    /// Looks for a result, and has the primaries confirm that its entities are unchanged.
    pub(super) async fn find(&self) -> Found {
        let cache = &self.runtime.router.results;
        let is_own = |one: &Arc<Entry>| one.version.as_ptr() == Arc::as_ptr(self.version);
        let Some(entry) = cache.get(&self.key).filter(is_own) else {
            return Found::Nothing(cache.note(self.place(), &self.key, Lookup::Miss));
        };
        if !entry.reads.is_empty() && !Box::pin(self.is_current(&entry)).await {
            return Found::Nothing(cache.note(self.place(), &self.key, Lookup::Stale));
        }
        cache.note(self.place(), &self.key, Lookup::Hit);
        let stats = self.version.stats(self.executor.unwrap_or(0));
        if let Some(stats) = stats.get(self.target.command) {
            stats.count(Ended::Ok, Duration::ZERO);
        }
        if !self.is_procedure {
            self.runtime.registry.count_answer(self.target, Ended::Ok);
        }
        Found::Result(entry.outcome.clone())
    }

    async fn is_current(&self, entry: &Entry) -> bool {
        match Ranges::of(self.runtime, self.target.service, self.executor) {
            Ok(ranges) => ranges.check(&entry.reads, 0).await.unwrap_or(false),
            Err(_) => false,
        }
    }

    /// Keeps the outcome of a recorded run, unless it is an error.
    pub(super) fn keep(&self, input: &Input, footprint: Footprint, outcome: &Outcome) {
        let cache = &self.runtime.router.results;
        if footprint.used.is_volatile {
            return cache.note_volatile(self.place());
        }
        if outcome.reply().starts_with(b"-") {
            return;
        }
        let entry = Entry {
            version: Arc::downgrade(self.version),
            reads: footprint.reads.into_iter().collect(),
            outcome: outcome.clone(),
        };
        let key = |inputs| self.key_for(input, inputs);
        cache.put((self.epoch, self.place()), (footprint.used, key), entry);
    }
}

/// Two calls have the same key only if they agree on all that is `used`, and on their URLs or their
/// arguments.
fn key_of(
    ((service, command), has_token): (Target, bool),
    caller: Option<&str>,
    input: &Input,
    used: Usage,
) -> Key {
    let (mut fields, mut params) = (Vec::<&[u8]>::with_capacity(16), 0);
    fields.push(
        caller
            .filter(|_| used.is_personal)
            .unwrap_or_default()
            .as_bytes(),
    );
    match input {
        Input::Args(args) => fields.extend(args.iter().map(Vec::as_slice)),
        Input::Request(request) => {
            let client = if used.has_client { &request.client } else { "" };
            fields.extend([&*request.path, &request.query, client].map(str::as_bytes));
            let headers =
                (request.headers.iter()).filter(|(name, _)| used.headers.may_contain(name));
            for (name, value) in request.params.iter().chain(headers) {
                fields.extend([name.as_bytes(), value.as_bytes()]);
            }
            params = request.params.len() + 1;
        }
    }
    let flags = [has_token, used.is_personal, used.has_client];
    let flags = flags
        .into_iter()
        .fold(0, |all, flag| all << 1 | u64::from(flag));
    let [first, second] = used.headers.0;
    let head = [
        service as u64,
        command as u64,
        params as u64,
        flags,
        first,
        second,
    ];
    derive(head.map(u64::to_le_bytes).as_flattened(), fields)
}

#[cfg(test)]
mod tests {
    use vnode_wasm::app::HttpRequest;
    use vnode_wasm::usage::HeaderSet;

    use super::*;

    type Call = (Option<&'static str>, HttpRequest);
    type Change = fn(&mut Call);

    fn key(used: Usage, change: impl Fn(&mut Call)) -> Key {
        let request = HttpRequest {
            method: "GET".into(),
            path: "/a".into(),
            params: Vec::new(),
            query: String::new(),
            headers: vec![("accept".into(), "*/*".into())],
            body: Vec::new(),
            client: "10.0.0.1".into(),
        };
        let mut call = (None, request);
        change(&mut call);
        key_of(((0, 0), false), call.0, &Input::Request(call.1), used)
    }

    #[test]
    fn an_input_is_in_the_key_exactly_if_it_was_used() {
        let (headers, has_client) = (HeaderSet::of("cookie"), true);
        let inputs: [(Usage, Change); 3] = [
            (Usage::PERSONAL, |call| call.0 = Some("ada")),
            (
                Usage {
                    has_client,
                    ..Usage::NONE
                },
                |call| call.1.client = "10.0.0.2".into(),
            ),
            (
                Usage {
                    headers,
                    ..Usage::NONE
                },
                |call| call.1.headers.push(("cookie".into(), String::new())),
            ),
        ];
        for (used, _) in inputs {
            for (input, change) in inputs {
                assert_eq!(key(used, change) != key(used, |_| ()), used == input);
            }
            assert_ne!(key(used, |_| ()), key(Usage::NONE, |_| ()));
        }
    }

    #[test]
    fn the_url_is_always_in_the_key() {
        let changes: [Change; 3] = [
            |call| call.1.path.push('/'),
            |call| call.1.query.push('x'),
            |call| call.1.params.push(("origin".into(), "http://other".into())),
        ];
        for change in changes {
            assert_ne!(key(Usage::NONE, change), key(Usage::NONE, |_| ()));
        }
    }
}
