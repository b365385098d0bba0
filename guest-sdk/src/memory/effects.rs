//! The `effects` interface of a native build. It validates each effect as the host does, and
//! records it.

use super::{ROWS, hash};
use crate::effects::{Call, Effect, Http};
use crate::spec::{CommandSpec, Kind};
use crate::{Error, Result};

const PERIOD_MIN_MS: u64 = 10;
const EFFECTS_MAX: usize = 1024;

/// Information about the running command, used to validate its effects.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    /// The hash of the command's first key.
    pub(crate) tag: u64,
    pub(crate) service: &'static str,
    pub(crate) kind: Kind,
    pub(crate) may_wait: bool,
    /// All commands of the guest.
    pub(crate) commands: &'static [CommandSpec],
    /// Whether a name is that of a command which the host adds for workflows.
    pub(crate) is_of_workflows: fn(&str) -> bool,
}

pub(crate) fn start_http(name: &[u8], request: Http, on_end: Call) -> Result<()> {
    effect(Effect::NamedHttp(name.into(), Some(request.then(on_end))))
}

pub(crate) fn cancel_http(name: &[u8]) -> Result<()> {
    effect(Effect::NamedHttp(name.into(), None))
}

pub(crate) fn effect(effect: Effect) -> Result<()> {
    ROWS.with_borrow_mut(|memory| {
        let owner = memory
            .owner
            .as_ref()
            .ok_or("only a command with a key can create timers, messages or other effects")?;
        owner.check(&effect)?;
        if memory.effects.len() >= EFFECTS_MAX && !memory.server.large_limits {
            let why = format!("a command may create at most {EFFECTS_MAX} effects");
            return Err(Error::new("TOOBIG", why));
        }
        memory.effects.push(effect);
        Ok(())
    })
}

impl Owner {
    fn check(&self, effect: &Effect) -> Result<()> {
        let own = |call: &Call, more| match self.tag_of(call, more)? == self.tag {
            true => Ok(()),
            false => Err(cannot(
                call,
                "its key must have the same {tag} as the running command's key",
            )),
        };
        let is_other = |service: &String| !service.eq_ignore_ascii_case(self.service);
        let is_url = |url: &str| url.starts_with("http://") || url.starts_with("https://");
        match effect {
            Effect::Wait(_) if self.may_wait => Ok(()),
            Effect::Wait(_) => {
                Err("a command can block only if it is listed in the guest's `WAITS`".into())
            }
            _ if self.kind != Kind::Write => {
                Err("only a write command can create timers, messages or other effects".into())
            }
            Effect::SetTimer(_, _, Some(..PERIOD_MIN_MS), _) => {
                Err(format!("a timer's period must be at least {PERIOD_MIN_MS} ms").into())
            }
            Effect::SetTimer(.., call) => own(call, 0),
            Effect::Http(request) | Effect::NamedHttp(_, Some(request))
                if !is_url(&request.url) =>
            {
                Err(format!("{} is not an allowed endpoint", request.url).into())
            }
            Effect::Http(request) | Effect::NamedHttp(_, Some(request)) => {
                request.on_response.iter().try_for_each(|call| own(call, 2))
            }
            Effect::Send(service, call) => match call.args.first() {
                Some(key)
                    if service.as_ref().is_some_and(is_other)
                        || self.tag_of(call, 0)? == hash(key) =>
                {
                    Ok(())
                }
                _ => Err(cannot(call, "the command's first argument must be its key")),
            },
            Effect::CancelTimer(_) | Effect::NamedHttp(_, None) | Effect::Publish(..) => Ok(()),
        }
    }

    /// Validates a `call` to one of this guest's commands, and returns the hash of its tag. `more`
    /// is the number of arguments that the host will append.
    fn tag_of(&self, call: &Call, more: usize) -> Result<u64> {
        if let Some(id) = call.args.first()
            && (self.is_of_workflows)(&call.command)
        {
            return Ok(hash(id));
        }
        let mut commands = self.commands.iter();
        let spec = commands.find(|spec| spec.name.eq_ignore_ascii_case(&call.command));
        let spec = spec.ok_or_else(|| cannot(call, "the guest has no such command"))?;
        let words = call.args.len() + 1 + more;
        if !spec.takes(words) {
            return Err(cannot(call, "wrong number of arguments"));
        }
        let keys = spec.key_positions(words).map(|at| call.args.get(at - 1));
        let mut tags = keys.map(|key| key.map(|key| hash(key)));
        let first = tags.next().flatten().filter(|_| spec.kind == Kind::Write);
        let tag = first.filter(|_| tags.all(|other| other == first));
        tag.ok_or_else(|| {
            cannot(
                call,
                "the command must be a write command whose keys share one {tag}",
            )
        })
    }
}

fn cannot(call: &Call, why: &str) -> Error {
    Error::err(format!("cannot run {} later: {why}", call.command))
}
