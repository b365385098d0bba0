//! The store backend of a WebAssembly build, which calls the host's imports.

use crate::bindings::vnode::host::{effects, expiry, outbound, ranges, store as host};
use crate::effects::{Call, Effect, Http};
use crate::store::{Lifetime, Object, Projection, Row, Scan};
use crate::{Error, Result};

pub(crate) fn get(key: &[u8]) -> Result<Option<Vec<u8>>> {
    host::get(key).map_err(Error::from)
}

pub(crate) fn put(key: &[u8], value: &[u8]) -> Result<()> {
    host::put(key, value).map_err(Error::from)
}

pub(crate) fn delete(key: &[u8]) -> Result<bool> {
    host::delete(key).map_err(Error::from)
}

pub(crate) fn put_for(key: &[u8], value: &[u8], lifetime: Lifetime) -> Result<()> {
    let lifetime = match lifetime {
        Lifetime::Unlimited => expiry::Lifetime::Unlimited,
        Lifetime::Until(deadline_ms) => expiry::Lifetime::Until(deadline_ms),
        Lifetime::Unchanged => expiry::Lifetime::Unchanged,
    };
    expiry::put(key, value, lifetime).map_err(Error::from)
}

pub(crate) fn deadline(key: &[u8]) -> Result<Option<u64>> {
    expiry::deadline(key).map_err(Error::from)
}

pub(crate) fn scan(cursor: Option<&[u8]>, limit: u32, projection: Projection) -> Result<Scan> {
    let page = host::scan(cursor, limit, lower(projection)).map_err(Error::from)?;
    Ok(Scan {
        rows: raise(page.rows),
        next: page.next,
    })
}

pub(crate) fn read_range(
    keys: &ranges::Range,
    limit: u32,
    projection: Projection,
) -> Result<(Vec<Row>, Option<ranges::Range>)> {
    let page = ranges::read(keys, limit, lower(projection)).map_err(Error::from)?;
    Ok((raise(page.rows), page.rest))
}

pub(crate) fn delete_range(
    keys: &ranges::Range,
    limit: u32,
) -> Result<(u32, Option<ranges::Range>)> {
    ranges::delete(keys, limit).map_err(Error::from)
}

pub(crate) fn private_prefix(key: &[u8]) -> Result<Vec<u8>> {
    ranges::private_prefix(key).map_err(Error::from)
}

pub(crate) fn count() -> Result<u64> {
    host::count().map_err(Error::from)
}

pub(crate) fn get_object(key: &[u8]) -> Result<Object> {
    let host::Object { context, values } = host::get_object(key).map_err(Error::from)?;
    Ok(Object { context, values })
}

pub(crate) fn put_object(key: &[u8], value: &[u8], context: &[u8]) -> Result<Vec<u8>> {
    host::put_object(key, value, context).map_err(Error::from)
}

pub(crate) fn effect(effect: Effect) -> Result<()> {
    let done = match effect {
        Effect::SetTimer(name, due_ms, every_ms, call) => {
            effects::set_timer(&name, due_ms, every_ms, &invocation(call))
        }
        Effect::CancelTimer(name) => effects::cancel_timer(&name),
        Effect::Send(service, call) => effects::send(service.as_deref(), &invocation(call)),
        Effect::Http(mut http) => {
            let on_response = http.on_response.take().map(invocation);
            effects::call_http(&request(http), on_response.as_ref())
        }
        Effect::Publish(channel, message) => effects::publish(&channel, &message),
        Effect::Wait(timeout_ms) => effects::wait(timeout_ms),
    };
    done.map_err(Error::from)
}

// These two are not part of `effect`, so that only the guests that call them import `outbound`.
pub(crate) fn start_http(name: &[u8], http: Http, on_end: Call) -> Result<()> {
    outbound::start(name, &request(http), &invocation(on_end)).map_err(Error::from)
}

pub(crate) fn cancel_http(name: &[u8]) -> Result<()> {
    outbound::cancel(name).map_err(Error::from)
}

fn invocation(Call { command, args }: Call) -> effects::Invocation {
    effects::Invocation { command, args }
}

fn request(http: Http) -> effects::HttpRequest {
    effects::HttpRequest {
        method: http.method,
        url: http.url,
        headers: http.headers,
        body: http.body,
    }
}

fn lower(projection: Projection) -> host::Projection {
    match projection {
        Projection::Keys => host::Projection::Keys,
        Projection::Rows => host::Projection::Rows,
    }
}

fn raise(rows: Vec<host::Row>) -> Vec<Row> {
    let raise = |host::Row { key, value }| Row { key, value };
    rows.into_iter().map(raise).collect()
}
