//! Answers the calls with which procedures list entities, control jobs and wait for indexes.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use vnode::failure::Failure;
use vnode_replica::tables::text;
use vnode_replica::tasks::Invocation;
use vnode_runtime::router::host_commands::{Handler, HostCall, HostCommand};

use crate::{Jobs, RETRY_EVERY, Scope, Start, filler, listing, refused};

/// How long a query waits for a new index, so that a small one is never seen incomplete.
const FILLED_WITHIN: Duration = Duration::from_secs(2);
/// How long a procedure waits for its own write.
const INDEXED_WITHIN: Duration = Duration::from_secs(5);

pub(crate) fn handler(jobs: &Arc<Jobs>) -> Handler {
    // The runtime owns the handler, and `Jobs` owns the runtime.
    let jobs = Arc::downgrade(jobs);
    Box::new(move |call| {
        let jobs = jobs.upgrade();
        Box::pin(async move {
            let jobs = jobs.ok_or(Failure::Draining)?;
            answer(&jobs, call).await.map(|json| json.to_string())
        })
    })
}

async fn answer(jobs: &Jobs, call: HostCall) -> Result<Value, Failure> {
    let service = jobs
        .runtime
        .service_at(call.service.into())
        .ok_or(Failure::Draining)?;
    let (scope, caller) = (jobs.scope(service), call.caller.as_deref());
    Ok(match (call.command, call.args.as_slice()) {
        (HostCommand::List, [prefix, cursor, limit]) => {
            let limit = text(limit).parse().unwrap_or(0);
            let mut page = listing::keys(scope, caller, prefix, (cursor, limit)).await?;
            // The SDKs' entities have keys of text.
            page.keys.retain(Value::is_string);
            json!(page)
        }
        (HostCommand::StartJob, [prefix, command, args @ ..]) => {
            let start = Start {
                id: call.id,
                prefix: prefix.clone(),
                run: Invocation {
                    command: text(command),
                    args: args.to_vec(),
                },
                is_from_guest: true,
            };
            json!(jobs.start(service, caller, start).await?)
        }
        (HostCommand::ShowJob, [id]) => json!(jobs.show(service, caller, &text(id)).await?),
        (HostCommand::CancelJob, [id]) => json!(jobs.cancel(service, caller, &text(id)).await?),
        (HostCommand::Ready, [name]) => await_filled(jobs, scope, &text(name))
            .await
            .map(|()| Value::Null)?,
        (HostCommand::Sync, [key]) => scope.await_indexed(key, INDEXED_WITHIN).await?.into(),
        _ => return Err(Failure::Usage("wrong number of arguments".into())),
    })
}

async fn await_filled(jobs: &Jobs, scope: Scope<'_>, name: &str) -> Result<(), Failure> {
    let (service, epoch) = (scope.service.index, scope.runtime.view().map().epoch());
    let is_known = || {
        let filled = jobs.filled.lock();
        filled
            .get(&service)
            .is_some_and(|(at, names)| *at == epoch && names.contains(name))
    };
    if is_known() {
        return Ok(());
    }
    if !scope.service.is_strong() {
        return Err(Failure::Usage(
            "a shared index needs a strong service".into(),
        ));
    }
    let begun = Instant::now();
    while begun.elapsed() < FILLED_WITHIN {
        let filled = filler::complete(scope).await?;
        if filled.contains(name) {
            jobs.filled.lock().insert(service, (epoch, filled));
            return Ok(());
        }
        sleep(RETRY_EVERY).await;
    }
    let why = format!(
        "the index {name:.80} is not complete yet; retry, and if `host status` shows no progress, \
         list its table in the application's `indexes`"
    );
    Err(refused("INDEXING", why))
}
