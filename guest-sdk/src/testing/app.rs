//! Runs the procedures of a [`TestVnode`], with stand-ins for the host's functions.

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Map, Value};
use sha2::Sha256;

use super::atomic::Reads;
use super::operations::{Endpoint, Operations, Outside};
use super::{TestVnode, entities, workflows, wrong_arity};
use crate::app::{Procedure, Visibility};
use crate::app_bindings::exports::vnode::host::app::{Call, Input, Invocation, Step, Token};
use crate::bindings::vnode::host::request::User;
use crate::effects;
use crate::memory::request::USER;
use crate::procedure::{ATOMIC, Task};
use crate::{Error, Reply, Result, Vnode, hex, json, resp};

/// Answers the calls of procedures to another service, which is its first argument.
pub type OtherServices = fn(&str, effects::Call) -> Result<Reply>;

/// What a host holds for an application.
#[derive(Debug, Default)]
pub(super) struct AppHost {
    pub(super) outside: Outside,
    pub(super) across: entities::Across,
    /// The tokens that the guest has signed, with their users and the times when they expire.
    pub(super) tokens: BTreeMap<String, (User, u64)>,
    others: Option<OtherServices>,
}

impl AppHost {
    pub(super) fn revoke_tokens(&mut self, id: &[u8]) -> Result<()> {
        let id = String::from_utf8_lossy(id);
        if id.is_empty() || id.contains(char::is_control) {
            return Err(Error::invalid(
                "a user's id must not be empty, or have control characters",
            ));
        }
        for (user, expires_ms) in self.tokens.values_mut() {
            if user.subject == id {
                *expires_ms = 0;
            }
        }
        Ok(())
    }
}

impl<T: Vnode> TestVnode<T> {
    /// Makes this user of the service's own tokens send the test's further calls and requests, or
    /// with `None` nobody.
    pub fn sign_in(&mut self, subject: Option<&str>) {
        USER.set(subject.map(|subject| self.own_user(subject, Map::new())));
    }

    /// Sets a secret, as `host secret set` does.
    pub fn set_secret(&mut self, name: &str, value: impl Into<Vec<u8>>) {
        self.app.outside.secrets.insert(name.into(), value.into());
    }

    /// Answers the calls of procedures to other services.
    pub fn set_other_services(&mut self, answer: OtherServices) {
        self.app.others = Some(answer);
    }

    /// Answers the fetches of procedures. A request arrives with its secrets filled in.
    pub fn set_endpoint(&mut self, answer: Endpoint) {
        self.app.outside.endpoint = Some(answer);
    }

    /// Removes and returns the requests that the endpoint has received.
    pub fn take_fetches(&mut self) -> Vec<effects::Http> {
        std::mem::take(&mut self.app.outside.fetches)
    }

    /// Makes clients leave once they have this many bytes of a streamed response.
    pub fn disconnect_after(&mut self, bytes: Option<usize>) {
        self.app.outside.client_bytes_max = bytes;
    }

    /// Runs a future as a procedure, such as one call of an entity: `run(Cart(7).add(item))`.
    /// Unlike [`call`](Self::call), it reaches internal commands.
    pub fn run<R>(&mut self, future: impl Future<Output = Result<R>>) -> Result<R> {
        self.finish(
            Task::new(future),
            &mut Operations::default(),
            &mut Vec::new(),
        )?
    }

    /// Runs a procedure if `words` names one, and refuses an internal command. Returns `None` for
    /// any other command.
    pub(super) fn call_app(&mut self, words: &[Vec<u8>]) -> Option<Result<Reply>> {
        let (name, args) = (Self::short_name(words), words.get(1..)?);
        let unknown = || Some(Err(Error::err(format!("unknown command '{name}'"))));
        if workflows::INTERNAL.contains(&&*name.to_ascii_uppercase()) {
            return unknown();
        }
        let policy = T::APP
            .all_policies()
            .find(|one| one.name.eq_ignore_ascii_case(&name))?;
        if policy.visibility == Visibility::Internal {
            return unknown();
        }
        let procedure = T::APP
            .all_procedures()
            .find(|one| one.policy.name == policy.name)?;
        Some(self.call_procedure(procedure, args))
    }

    pub(super) fn call_procedure(
        &mut self,
        procedure: &Procedure,
        args: &[Vec<u8>],
    ) -> Result<Reply> {
        let name = procedure.policy.name;
        if !procedure.counts().contains(&args.len()) {
            return Err(wrong_arity(name));
        }
        match self.run_twice(name, &Input::Args(args.to_vec()))? {
            Step::Replied(reply) if reply.starts_with(b"-") => Err(resp::read_error(&reply)),
            Step::Replied(reply) => {
                self.memory.limits.check_reply(reply.len())?;
                resp::read(&reply)
            }
            _ => Err("the procedure did not reply".into()),
        }
    }

    pub(super) fn carry_out(&mut self, call: &Call) -> Result<Reply> {
        if let Call::Command(Invocation {
            service: None,
            command,
            args,
        }) = call
            && let Some(answer) = entities::answer(self, command, args)
        {
            return answer;
        }
        let hash = |password: &str| {
            Ok::<_, Error>(format!(
                "$test${}",
                hex::encode(&mac(b"", password.as_bytes())?)
            ))
        };
        let secret = |name: &String| {
            self.app
                .outside
                .secrets
                .get(name)
                .ok_or_else(|| format!("there is no secret {name}"))
        };
        match call {
            Call::Command(invocation) => self.invoke(invocation.clone()),
            Call::HashPassword(password) => match password.len() {
                1..=1024 => Ok(hash(password)?.into()),
                _ => Err(Error::invalid("a password must have 1 to 1024 bytes")),
            },
            Call::VerifyPassword((password, known)) => Ok((Some(hash(password)?) == *known).into()),
            Call::SignToken(token) => self.sign(token),
            Call::Hmac((name, message)) => Ok(mac(secret(name)?, message)?.into()),
            Call::VerifyHmac((name, message, given)) => {
                Ok((mac(secret(name)?, message)? == *given).into())
            }
        }
    }

    pub(super) fn invoke(
        &mut self,
        Invocation {
            service,
            command,
            args,
        }: Invocation,
    ) -> Result<Reply> {
        match service.filter(|other| !other.eq_ignore_ascii_case(&self.identity.service)) {
            None if command == ATOMIC => self.call_atomic(&args, Reads::default()),
            None => self.call_until_ready(&Vec::from_iter(
                [command.into_bytes()].into_iter().chain(args),
            )),
            Some(other) => {
                let answer = self
                    .app
                    .others
                    .ok_or("call `set_other_services` to answer this call")?;
                answer(&other, effects::Call { command, args })
            }
        }
    }

    /// Runs a command. If it is a read that waits, delivers the due messages and runs it again.
    fn call_until_ready(&mut self, words: &[Vec<u8>]) -> Result<Reply> {
        self.memory.limits.check_words(words)?;
        let reply = self.call_command(words);
        if self.waited().is_none() || !Self::spec(words).is_ok_and(|spec| !spec.writes()) {
            return reply;
        }
        self.advance(std::time::Duration::ZERO);
        self.call_command(words)
    }

    fn sign(&mut self, token: &Token) -> Result<Reply> {
        if token.subject.is_empty() || token.subject.contains(|c: char| c == '|' || c.is_control())
        {
            return Err(
                "a token's subject must not be empty, or have `|` or control characters".into(),
            );
        }
        let user = self.own_user(&token.subject, json::decode(token.claims.as_bytes())?);
        let expires_ms = self.memory.now_ms + u64::from(token.lifetime_seconds) * 1000;
        let text = format!("test.token.{}", self.app.tokens.len());
        self.app.tokens.insert(text.clone(), (user, expires_ms));
        Ok(text.into())
    }

    fn own_user(&self, subject: &str, mut claims: Map<String, Value>) -> User {
        let issuer = format!("vnode:{}", self.identity.service);
        claims.extend([
            ("iss".into(), issuer.clone().into()),
            ("sub".into(), subject.into()),
        ]);
        User {
            subject: subject.into(),
            issuer,
            is_own: true,
            claims: Value::Object(claims).to_string(),
        }
    }
}

fn mac(key: &[u8], message: &[u8]) -> Result<Vec<u8>> {
    let mac = Hmac::<Sha256>::new_from_slice(key).map_err(|why| why.to_string())?;
    Ok(mac.chain_update(message).finalize().into_bytes().to_vec())
}
