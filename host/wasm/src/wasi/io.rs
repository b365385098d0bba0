//! `wasi:io`: streams that never block, and pollables that are either always ready or never ready.

use wasmtime::component::{ComponentType, Linker, LinkerInstance, Lower};
use wasmtime::{Error, Result, StoreContextMut};

use super::{Handle, Kind, Stream, WasiState};

/// The maximum write size that `check-write` reports to a guest.
const WRITE_BYTES_MAX: u64 = 4096;

const CANNOT_SLEEP: &str =
    "a guest cannot sleep: its clock does not advance during a command; set a timer instead";

#[derive(ComponentType, Lower)]
#[component(variant)]
enum StreamError {
    #[component(name = "last-operation-failed")]
    #[allow(
        dead_code,
        reason = "the host never constructs this variant, but the enum must match the WIT type"
    )]
    LastOperationFailed(Handle),
    #[component(name = "closed")]
    Closed,
}

pub(super) fn add_to_linker<T: WasiState>(linker: &mut Linker<T>, version: &str) -> Result<()> {
    poll(&mut linker.instance(&format!("wasi:io/poll@{version}"))?)?;
    streams(&mut linker.instance(&format!("wasi:io/streams@{version}"))?)
}

fn poll<T: WasiState>(poll: &mut LinkerInstance<'_, T>) -> Result<()> {
    poll.func_wrap("[method]pollable.ready", |_, (pollable,): (Handle,)| {
        Ok((!Kind::Timer.is(&pollable),))
    })?;
    poll.func_wrap("[method]pollable.block", |store, (one,): (Handle,)| {
        ready(store, &[one]).map(drop)
    })?;
    poll.func_wrap("poll", |store, (all,): (Vec<Handle>,)| {
        Ok((ready(store, &all)?,))
    })
}

/// Returns the positions of the WASI pollables that are ready. Traps if the guest would have to
/// wait.
fn ready<T: WasiState>(mut store: StoreContextMut<'_, T>, all: &[Handle]) -> Result<Vec<u32>> {
    let ready = (0..).zip(all).filter(|(_, one)| !Kind::Timer.is(one));
    let ready: Vec<u32> = ready.map(|(position, _)| position).collect();
    if ready.is_empty() {
        // If the guest has written to stderr, that output becomes the trap's message. Write the
        // reason to stderr too, so that the message includes it.
        let state = store.data_mut();
        state.print(Stream::Stderr, CANNOT_SLEEP.as_bytes());
        return Err(Error::msg(CANNOT_SLEEP));
    }
    Ok(ready)
}

fn streams<T: WasiState>(streams: &mut LinkerInstance<'_, T>) -> Result<()> {
    streams.func_wrap("[method]output-stream.check-write", |_, _: (Handle,)| {
        Ok((Ok::<_, StreamError>(WRITE_BYTES_MAX),))
    })?;
    for method in ["write", "blocking-write-and-flush"] {
        streams.func_wrap(
            &format!("[method]output-stream.{method}"),
            |mut store, (stream, bytes): (Handle, Vec<u8>)| {
                if Kind::Stdout.is(&stream) {
                    store.data_mut().print(Stream::Stdout, &bytes);
                } else if Kind::Stderr.is(&stream) {
                    store.data_mut().print(Stream::Stderr, &bytes);
                }
                Ok((Ok::<_, StreamError>(()),))
            },
        )?;
    }
    for method in ["flush", "blocking-flush"] {
        let name = format!("[method]output-stream.{method}");
        streams.func_wrap(&name, |_, _: (Handle,)| Ok((Ok::<_, StreamError>(()),)))?;
    }
    for method in ["read", "blocking-read"] {
        let name = format!("[method]input-stream.{method}");
        streams.func_wrap(&name, |_, _: (Handle, u64)| {
            Ok((Err::<Vec<u8>, _>(StreamError::Closed),))
        })?;
    }
    for stream in ["input-stream", "output-stream"] {
        let name = format!("[method]{stream}.subscribe");
        streams.func_wrap(&name, |_, _: (Handle,)| Ok((Kind::Inert.handle(),)))?;
    }
    Ok(())
}
