//! `wasi:clocks`: the wall clock and the monotonic clock both return the timestamp of the running
//! command.

use wasmtime::Result;
use wasmtime::component::{ComponentType, Linker, Lower};

use super::{Handle, Kind, WasiState};

const NANOS_PER_MS: u32 = 1_000_000;

#[derive(ComponentType, Lower)]
#[component(record)]
struct Datetime {
    seconds: u64,
    nanoseconds: u32,
}

impl Datetime {
    fn from_ms(ms: u64) -> Datetime {
        Datetime {
            seconds: ms / 1000,
            nanoseconds: u32::try_from(ms % 1000).unwrap_or(0) * NANOS_PER_MS,
        }
    }
}

pub(super) fn add_to_linker<T: WasiState>(linker: &mut Linker<T>, version: &str) -> Result<()> {
    let mut monotonic = linker.instance(&format!("wasi:clocks/monotonic-clock@{version}"))?;
    monotonic.func_wrap("now", |store, (): ()| Ok((now_ns(store.data()),)))?;
    monotonic.func_wrap("resolution", |_, (): ()| Ok((u64::from(NANOS_PER_MS),)))?;
    monotonic.func_wrap("subscribe-duration", |_, (ns,): (u64,)| Ok((timer(ns),)))?;
    monotonic.func_wrap("subscribe-instant", |store, (at,): (u64,)| {
        Ok((timer(at.saturating_sub(now_ns(store.data()))),))
    })?;

    let mut wall = linker.instance(&format!("wasi:clocks/wall-clock@{version}"))?;
    wall.func_wrap("now", |store, (): ()| {
        Ok((Datetime::from_ms(store.data().now_ms()),))
    })?;
    wall.func_wrap("resolution", |_, (): ()| Ok((Datetime::from_ms(1),)))
}

fn now_ns(state: &impl WasiState) -> u64 {
    state.now_ms().saturating_mul(NANOS_PER_MS.into())
}

fn timer(due_in_ns: u64) -> Handle {
    match due_in_ns {
        0 => Kind::Inert.handle(),
        _ => Kind::Timer.handle(),
    }
}
