//! Applies a message to a shared index in place of a guest that lacks the command for it, such as
//! the version that a rollback has brought back.

use vnode_replica::entities::shared::{EntryRows, header_value};
use vnode_replica::history::{Call, Source};
use vnode_replica::tables::Header;
use vnode_replica::tasks::{Invocation, Ticket};
use vnode_store::Batch;
use vnode_wasm::{Refusal, Scope, VnodeState};

use crate::failure::Failure;
use crate::origin::Trigger;
use crate::request::Request;
use crate::runner::GuestRunner;

/// Commits an update unless it has a receipt. Returns that, and the time of the range's history.
pub(crate) fn apply(
    runner: &mut GuestRunner,
    request: &Request,
    (hash, ticket): (u64, Ticket),
    run: Invocation,
) -> Result<(Vec<u8>, u64), Failure> {
    let (trigger, now_ms) = (Trigger::Message(Some(ticket), None), request.now_ms);
    let (budget, rows) = (
        runner.budget(),
        EntryRows::of(hash, &run).ok_or(Refusal::BadRows)?,
    );
    let state = runner.try_state()?;
    state
        .replica_mut()
        .history()
        .observe_time(now_ms)
        .map_err(Refusal::from)?;
    if let Some(receipt) = trigger.earlier_reply(state.replica_mut(), (hash, now_ms))? {
        return Ok((receipt, runner.service().timeline.time(now_ms)));
    }
    state.allow(budget);
    state.begin(Scope {
        range: request.range,
        writes: true,
        now_ms,
        seed: 0,
    });
    let mut receipt = Vec::new();
    write(state, &rows)
        .and_then(|()| trigger.conclude(state, (hash, now_ms), &[], &mut receipt))
        .inspect_err(|_| state.roll_back())?;
    // An erasure finds the record by its command.
    let call = Call {
        source: Source::Host,
        commands: vec![run],
        now_ms,
        ..Call::default()
    };
    state.replica_mut().history().note_call(call, Batch::new());
    runner.commit()?;
    Ok((receipt, runner.service().timeline.time(now_ms)))
}

fn write(state: &mut VnodeState, rows: &EntryRows) -> Result<(), Refusal> {
    let header = state.replace(&rows.header, None)?;
    let mut count = header
        .as_deref()
        .and_then(Header::parse)
        .map_or(0, |one| one.count);
    for (key, entry) in &rows.entries {
        let old = state.replace(key, entry.as_deref())?;
        count = (count + u64::from(entry.is_some())).saturating_sub(old.is_some().into());
    }
    state
        .replace(&rows.header, header_value(count).as_deref())
        .map(drop)
}
