//! The released ways to run a command, which all forward to [`Invocation`].

use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::trace::Step;
use vnode_protocol::resp::catalog::GuestCommand;

use super::Invocation;
use crate::Runtime;
use crate::router::once::Token;
use crate::router::options::{RequestOptions, WithOptions};
use crate::router::reply::Reply;

/// Runs a command to completion. Returns one RESP3 value, which may be an error.
pub async fn run(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    words: CommandArgs,
    options: RequestOptions,
) -> Vec<u8> {
    let command = WithOptions {
        wishes: options,
        ..WithOptions::plain(target, words)
    };
    execute(runtime, command).await.0.into_bytes()
}

/// Like [`run`], and also returns a trace of what each vnode did.
pub async fn run_traced(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    words: CommandArgs,
    options: RequestOptions,
) -> (Vec<u8>, Vec<Step>) {
    let command = WithOptions {
        target,
        words,
        wishes: options,
        traced: true,
    };
    let (reply, steps) = execute(runtime, command).await;
    (reply.into_bytes(), steps)
}

/// Runs a command and counts its outcome. The trace steps are empty unless it is traced.
pub async fn execute(runtime: &Arc<Runtime>, command: WithOptions) -> (Reply, Vec<Step>) {
    execute_once(runtime, command, None).await
}

/// Like [`execute`], for a command that may have an idempotency token.
pub async fn execute_once(
    runtime: &Arc<Runtime>,
    command: WithOptions,
    token: Option<Token>,
) -> (Reply, Vec<Step>) {
    Invocation {
        token,
        ..Invocation::of(command)
    }
    .run(runtime)
    .await
}
