//! Request options: per-command quorums and timeout, given by `VNODE.WITH` or over HTTP.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode_protocol::resp::catalog::{GuestCommand, Target};

use crate::Runtime;
use crate::router::once::Token;

/// A client's overrides of the service's settings, for one command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestOptions {
    /// The number of replicas to involve; at most the service's `n`.
    pub n: Option<u8>,
    /// The number of replicas that a read waits for.
    pub r: Option<u8>,
    /// The number of replicas that a write waits for.
    pub w: Option<u8>,
    /// How many of a read's replicas must be owners rather than fallbacks.
    pub pr: Option<u8>,
    /// How many of a write's replicas must be owners rather than fallbacks.
    pub pw: Option<u8>,
    /// The number of replicas that must have a write on disk.
    pub dw: Option<u8>,
    /// The number of distinct nodes that must respond.
    pub node_confirms: Option<u8>,
    /// The reply timeout in milliseconds, in place of the service's.
    pub timeout_ms: Option<u32>,
    /// Accept a partial reply to a coverage command.
    pub partial: bool,
}

impl RequestOptions {
    /// Overrides the defaults in `of` with these options.
    ///
    /// # Errors
    /// Fails if a number is out of range for `n`. The error names the option.
    pub fn over(self, of: Consistency) -> Result<Consistency, Failure> {
        let n = self.n.unwrap_or(of.n);
        if n == 0 || n > of.n {
            return Err(Failure::Usage(format!(
                "n={n}: must be between 1 and {}, the service's number of replicas",
                of.n
            )));
        }
        let requested = Consistency {
            n,
            r: self.r.unwrap_or(of.r.min(n)),
            w: self.w.unwrap_or(of.w.min(n)),
            pr: self.pr.unwrap_or(of.pr.min(n)),
            pw: self.pw.unwrap_or(of.pw.min(n)),
            dw: self.dw.unwrap_or(of.dw.min(n)),
            node_confirms: self.node_confirms.unwrap_or(of.node_confirms.min(n)),
            timeout_ms: self.timeout_ms.unwrap_or(of.timeout_ms),
        };
        let numbers = [
            ("r", requested.r, 1),
            ("w", requested.w, 1),
            ("pr", requested.pr, 0),
            ("pw", requested.pw, 0),
            ("dw", requested.dw, 0),
            ("node_confirms", requested.node_confirms, 0),
        ];
        for (name, number, least) in numbers {
            if number < least || number > n {
                return Err(Failure::Usage(format!(
                    "{name}={number}: must be between {least} and n={n}"
                )));
            }
        }
        Ok(requested)
    }

    /// Only the options that set quorums.
    pub(crate) fn quorums(self) -> RequestOptions {
        RequestOptions {
            timeout_ms: None,
            partial: false,
            ..self
        }
    }

    /// Rejects quorum options, which a command of a strong service cannot have.
    pub(crate) fn check_strong(self) -> Result<(), Failure> {
        match self.quorums() == RequestOptions::default() {
            true => Ok(()),
            false => Err(Failure::Usage(
                "a strong service has no quorums: every command waits for its whole in-sync set"
                    .into(),
            )),
        }
    }

    fn set(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let text = std::str::from_utf8(value).ok()?;
        let place = match name.to_ascii_lowercase().as_slice() {
            b"n" => &mut self.n,
            b"r" => &mut self.r,
            b"w" => &mut self.w,
            b"pr" => &mut self.pr,
            b"pw" => &mut self.pw,
            b"dw" => &mut self.dw,
            b"node_confirms" => &mut self.node_confirms,
            b"timeout" => {
                self.timeout_ms = Some(text.parse().ok()?);
                return Some(());
            }
            _ => return None,
        };
        *place = Some(text.parse().ok()?);
        Some(())
    }
}

/// A guest command with the options of its `VNODE.WITH` and `VNODE.TRACE` prefixes.
pub struct WithOptions {
    /// The command.
    pub target: GuestCommand,
    /// The command's name and arguments.
    pub words: CommandArgs,
    /// The request options.
    pub wishes: RequestOptions,
    /// Whether the client requested a trace of what each vnode did.
    pub traced: bool,
}

impl WithOptions {
    /// An untraced command without options.
    pub(crate) fn plain(target: GuestCommand, words: CommandArgs) -> WithOptions {
        WithOptions {
            target,
            words,
            wishes: RequestOptions::default(),
            traced: false,
        }
    }
}

/// Parses any nesting of `VNODE.TRACE` and `VNODE.WITH ... --` in front of a guest command.
///
/// # Errors
/// The arguments are invalid, or include an idempotency token.
pub fn parse(runtime: &Runtime, words: &CommandArgs) -> Result<WithOptions, Failure> {
    match parse_with_token(runtime, words)? {
        (command, None) => Ok(command),
        _ => Err(Failure::Usage(
            "this request must not include an idempotency token".into(),
        )),
    }
}

/// Like [`parse`], and also returns the token of `VNODE.WITH ID token`.
///
/// # Errors
/// The arguments are invalid.
pub fn parse_with_token(
    runtime: &Runtime,
    words: &CommandArgs,
) -> Result<(WithOptions, Option<Token>), Failure> {
    let (mut options, mut token) = (RequestOptions::default(), None);
    let (mut traced, mut at) = (false, 0);
    loop {
        let word = words.get(at);
        if word.eq_ignore_ascii_case(b"vnode.trace") {
            traced = true;
            at += 1;
        } else if word.eq_ignore_ascii_case(b"vnode.with") {
            at = parse_options(words, at + 1, &mut options, &mut token)?;
        } else {
            break;
        }
    }
    match runtime
        .registry
        .command_table()
        .catalog()
        .find(words.get(at))
    {
        Some(Target::Guest(target)) => Ok((
            WithOptions {
                target,
                words: CommandArgs::copy(words.iter().skip(at)).sent_by(words.caller()),
                wishes: options,
                traced,
            },
            token,
        )),
        _ => Err(Failure::Usage(format!(
            "'{}' is not a guest command; VNODE.HELP lists the valid commands",
            String::from_utf8_lossy(words.get(at))
        ))),
    }
}

/// Parses the options from index `at` up to `--`. Returns the index at which the command begins.
fn parse_options(
    words: &CommandArgs,
    mut at: usize,
    options: &mut RequestOptions,
    token: &mut Option<Token>,
) -> Result<usize, Failure> {
    loop {
        let name = words.get(at);
        if name == b"--" {
            return Ok(at + 1);
        }
        if name.eq_ignore_ascii_case(b"partial") {
            options.partial = true;
            at += 1;
            continue;
        }
        if (at + 1..words.len()).all(|at| words.get(at) != b"--") {
            return Err(Failure::Usage(
                "VNODE.WITH needs a -- before the command".into(),
            ));
        }
        let value = words.get(at + 1);
        if name.eq_ignore_ascii_case(b"id") {
            if value == b"--" {
                return Err(Failure::Usage("VNODE.WITH: 'ID' needs a token".into()));
            }
            if token.replace(Token::new(value)?).is_some() {
                return Err(Failure::Usage("VNODE.WITH takes only one 'ID'".into()));
            }
        } else if options.set(name, value).is_none() {
            let shown = String::from_utf8_lossy(name);
            let wrong = match value {
                b"--" if options.set(name, b"1").is_some() => {
                    format!("VNODE.WITH: '{shown}' needs a number")
                }
                b"--" => format!("VNODE.WITH: unknown option '{shown}'"),
                value => {
                    let value = String::from_utf8_lossy(value);
                    format!("VNODE.WITH: invalid option '{shown} {value}'")
                }
            };
            return Err(Failure::Usage(format!(
                "{wrong}; the options are PARTIAL, ID with a token, and N, R, W, PR, PW, DW, \
                 NODE_CONFIRMS and TIMEOUT, each with a number"
            )));
        }
        at += 2;
    }
}
