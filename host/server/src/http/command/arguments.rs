//! Decodes the `args` of a command and checks them against the limits.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use vnode::args::CommandArgs;
use vnode_api::command::{Argument, Arguments, Binary};
use vnode_protocol::fault::{Code, Fault};
use vnode_protocol::resp::codec::Limits;

use super::{Problem, refused};

/// Builds the argument list of the command `name`, or fails if it exceeds the limits.
pub(super) fn into_command_args(
    name: &str,
    arguments: Arguments,
    limits: &Limits,
) -> Result<CommandArgs, Problem> {
    let too_big = || {
        let detail = format!(
            "the request has more than {} arguments (args_max), or an argument of more than {} \
             bytes (value_bytes_max)",
            limits.args_max, limits.arg_bytes_max
        );
        refused(&Fault::new(Code::TooBig, detail))
    };
    if arguments.0.len() >= limits.args_max {
        return Err(too_big());
    }
    let checked = |argument| match into_bytes(argument)? {
        arg if arg.len() > limits.arg_bytes_max => Err(too_big()),
        arg => Ok(arg),
    };
    let args = arguments.0.into_iter().map(checked);
    let args = args.collect::<Result<Vec<_>, Problem>>()?;
    let words = std::iter::once(name.as_bytes()).chain(args.iter().map(Vec::as_slice));
    Ok(CommandArgs::copy(words))
}

fn into_bytes(argument: Argument) -> Result<Vec<u8>, Problem> {
    match argument {
        Argument::Text(text) => Ok(text.into_bytes()),
        Argument::Binary(Binary { base64 }) => BASE64_STANDARD.decode(base64).map_err(|error| {
            Problem::bad_request(format!("an argument is not base64: {error}"))
                .hint("send text as a JSON string, and binary data as padded standard base64")
        }),
        Argument::Inexact(number) => {
            let hint = "send a number as a string if it has a decimal point or an exponent, or exceeds 64 \
                 bits";
            Err(
                Problem::bad_request(format!("the number {number:?} may have lost precision"))
                    .hint(hint),
            )
        }
    }
}
