//! Stubs that deny access to files, sockets and HTTP. Interpreters import these interfaces whether
//! or not the guest's code uses them. They are therefore linked, and every access fails with the
//! interface's own "permission denied" error.
//!
//! Each stub's result is derived from the function's result type, so no function can be overlooked.
//! A function that cannot return an error returns an empty value. The guest's library then
//! continues until it calls a function that returns the error.

use wasmtime::component::types::Type;
use wasmtime::component::{LinkerInstance, Val};
use wasmtime::{AsContextMut, Error, Result};

use super::Kind;

const PACKAGES: [&str; 3] = ["wasi:filesystem/", "wasi:sockets/", "wasi:http/"];
/// The names that the WASI packages use for "access denied" in their `error-code` types.
const DENIALS: [&str; 3] = ["access", "access-denied", "HTTP-request-denied"];

pub(super) fn covers(interface: &str) -> bool {
    PACKAGES.iter().any(|name| interface.starts_with(name))
}

pub(super) fn define<T: 'static>(instance: &mut LinkerInstance<'_, T>, name: &str) -> Result<()> {
    match name {
        // Offers a dummy root directory. Without one, libc would report every path as missing
        // instead of forbidden.
        "get-directories" => {
            instance.func_wrap(name, |_, (): ()| Ok((vec![(Kind::Inert.handle(), "/")],)))
        }
        "[method]descriptor.get-type" => instance.func_new(name, |store, _, params, results| {
            let directory = Val::Enum("directory".into());
            results.fill(Val::Result(Ok(Some(Box::new(directory)))));
            release(store, params)
        }),
        _ => instance.func_new(name, |mut store, function, params, results| {
            for (result, ty) in results.iter_mut().zip(function.results()) {
                *result = answer(&mut store, &ty)?;
            }
            release(store, params)
        }),
    }
}

fn answer(store: &mut impl AsContextMut, ty: &Type) -> Result<Val> {
    Ok(match ty {
        Type::Result(result) => match result.err().as_ref().and_then(denial) {
            Some(denial) => Val::Result(Err(Some(Box::new(denial)))),
            None => {
                let ok = result.ok().map(|ok| answer(store, &ok)).transpose()?;
                Val::Result(Ok(ok.map(Box::new)))
            }
        },
        Type::Own(_) => Val::Resource(Kind::Inert.handle().try_into_resource_any(store)?),
        Type::Option(_) => Val::Option(None),
        Type::List(_) => Val::List(Vec::new()),
        Type::Bool => Val::Bool(false),
        _ => return Err(Error::msg("a guest cannot use files or the network")),
    })
}

fn denial(error: &Type) -> Option<Val> {
    let denies = |case: &&str| DENIALS.contains(case);
    match error {
        Type::Enum(codes) => Some(Val::Enum(codes.names().find(denies)?.into())),
        Type::Variant(codes) => {
            let case = codes.cases().map(|case| case.name).find(denies)?;
            Some(Val::Variant(case.into(), None))
        }
        _ => None,
    }
}

/// Drops the resource handles in `params`, because wasmtime traps if a borrowed handle outlives the
/// call.
fn release(mut store: impl AsContextMut, params: &[Val]) -> Result<()> {
    for param in params {
        let param = match param {
            Val::Option(Some(inner)) => inner,
            other => other,
        };
        if let Val::Resource(handle) = param {
            handle.resource_drop(&mut store)?;
        }
    }
    Ok(())
}
