//! Makes a client's retry of a procedure repeat no write.
//!
//! The retry runs the procedure again, with the time and the seed of the first attempt. The tokens
//! of its writes derive from that seed, so each write that has happened returns its stored reply.
//! A write whose arguments have changed meanwhile fails with `DIVERGED`.

use vnode::Serial;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_access::app::derive;
use vnode_protocol::app::end_user::identity;
use vnode_ring::KeyHash;

use super::{Input, Invoke, keys};
use crate::Runtime;
use crate::router::once::{self, Token};
use crate::router::submit::Submission;

/// Reserves the client's token for this request, and returns the procedure's time and seed.
///
/// Both the seed and the stored fingerprint depend on the service's key. The client can therefore
/// not predict the procedure's random numbers, and the rows reveal no password.
pub(super) async fn reserve(
    runtime: &Runtime,
    service: &Service,
    name: &str,
    (invoke, token): (&Invoke, Token),
) -> Result<(u64, [u8; 32]), Failure> {
    Token::check_service(service)?;
    let key = keys::token_key(runtime, service).await?;
    let caller = identity(invoke.caller.as_deref().unwrap_or_default());
    let owned = derive(&key.0, [caller.as_bytes(), token.bytes()]);
    let fields: Vec<&[u8]> = match &invoke.input {
        Input::Args(args) => args.iter().map(Vec::as_slice).collect(),
        Input::Request(request) => {
            let head = [&request.method, &request.path, &request.query].map(String::as_bytes);
            // Without a token, the guest may identify its clients by these headers.
            let identifies =
                |name: &str| caller.is_empty() && matches!(name, "authorization" | "cookie");
            let credentials = request.headers.iter().filter(|(name, _)| identifies(name));
            let credentials = credentials.map(|(_, value)| value.as_bytes());
            head.into_iter()
                .chain([&*request.body])
                .chain(credentials)
                .collect()
        }
    };
    let request = derive(&owned, [name.as_bytes()].into_iter().chain(fields));
    let fingerprint = KeyHash(request.first_chunk().copied().unwrap_or_default());
    let (fingerprint, token) = (format!("+{fingerprint} "), Token::new(&owned)?);
    let claim = format!("{fingerprint}{}\r\n", runtime.clock.now_ms());
    let first = first_claim(runtime, service, invoke.executor, (token, &claim)).await?;
    let time = first.strip_prefix(fingerprint.as_bytes());
    let time = time.and_then(|time| str::from_utf8(time).ok()?.trim_end().parse().ok());
    // The time is part of the seed, so a token that is used again after its reservation has
    // expired starts a new procedure.
    Ok((time.ok_or_else(once::reused)?, derive(&owned, [&*first])))
}

/// Stores a RESP value under a token unless it has one, and returns the value that it has now.
pub(super) async fn first_claim(
    runtime: &Runtime,
    service: &Service,
    executor: Option<usize>,
    (token, claim): (Token, &str),
) -> Result<Vec<u8>, Failure> {
    let claim = Serial::Claim {
        reply: claim.as_bytes(),
        is_sensitive: false,
    };
    let mut submission = Submission::for_tag(runtime, service, token.hash(), claim);
    (submission.id, submission.executor) = (token.id(None), executor);
    let first = submission.send(runtime, true).await?;
    match first.starts_with(b"-") {
        true => Err(Failure::of_answer(&first)),
        false => Ok(first),
    }
}
