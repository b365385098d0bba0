//! What one user sees of a service's rows and records.
//!
//! A user who is limited to key prefixes sees the rows of those keys. Such a user also sees the
//! arguments and the reply of a command that they could have sent themselves.

use std::sync::Arc;

use serde_json::Value as Json;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode::transaction::detach_database;
use vnode_access::{Resource, Role};
use vnode_api::history::{ChangedRow, EntityChange};
use vnode_api::time;
use vnode_backup::redis;
use vnode_history::entity::is_of_index;
use vnode_protocol::app::end_user::EndUser;
use vnode_protocol::descriptor::server::split_database;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_replica::history::{Call, ChangeId, Link, Record, RowChange, Source};
use vnode_replica::tasks::{Action, Deferred, Invocation};
use vnode_runtime::{Runtime, tasks};

use super::rows::{self, RedisRows, json};
use crate::http::access::{Identity, role_for_rows};
use crate::http::problem::Problem;

const ACTION_CHARS_MAX: usize = 1024;

/// A user who may read some or all rows of a service.
pub(super) struct Viewer<'a> {
    runtime: &'a Runtime,
    service: &'a Service,
    identity: &'a Identity,
    version: Arc<GuestVersion>,
    /// Whether the user is limited to no key prefix.
    pub(super) sees_all: bool,
}

impl<'a> Viewer<'a> {
    /// Refuses a user without access to the service's rows.
    pub(super) fn new(
        runtime: &'a Runtime,
        service: &'a Service,
        identity: &'a Identity,
    ) -> Result<Viewer<'a>, Problem> {
        let whole = Resource::Service(service.name());
        let has_service = identity
            .caller()
            .is_none_or(|one| one.grant().has_service(service.name()));
        identity.authorize(
            role_for_rows(service),
            if has_service {
                Resource::Cluster
            } else {
                whole
            },
        )?;
        Ok(Viewer {
            runtime,
            service,
            identity,
            version: service.base_version(),
            sees_all: identity.may(Role::Read, whole),
        })
    }

    pub(super) fn is_redis(&self) -> bool {
        let guest = &self.version.guest;
        guest.server().is_some() && guest.declared_name() == redis::GUEST
    }

    /// These rows if the service runs the redis guest, and otherwise none.
    pub(super) fn redis_rows<'b>(
        &self,
        rows: impl Iterator<Item = (&'b [u8], Option<&'b [u8]>)>,
    ) -> RedisRows<'b> {
        match self.is_redis() {
            true => RedisRows::of(rows),
            false => RedisRows::default(),
        }
    }

    fn sees_key(&self, key: &[u8]) -> bool {
        (self.identity).may(Role::Read, Resource::Key(self.service.name(), key))
    }

    pub(super) fn sees_row(&self, key: &[u8]) -> bool {
        self.sees_all || rows::owner(key).is_some_and(|key| self.sees_key(&key))
    }

    /// Whether the user could have sent the command, and it names the record's entity.
    fn sees_call(&self, Record { call, hash, .. }: &Record) -> bool {
        let keys = || call.commands.iter().flat_map(|one| self.keys(one));
        self.sees_all
            || call.source != Source::Transaction
                && keys().all(|key| self.sees_key(key))
                && keys().any(|key| self.service.placement.hash_of(key) == *hash)
    }

    /// The keys of a command; none if it can access others than those among its arguments.
    fn keys<'b>(&self, Invocation { command, args }: &'b Invocation) -> Vec<&'b [u8]> {
        let number = self.service.command_number(command).unwrap_or(u16::MAX);
        let declared = self
            .version
            .command(number)
            .zip(self.version.syntax(number));
        let word = |position: usize| args.get(position.checked_sub(1)?).map(Vec::as_slice);
        let all = || args.iter().map(Vec::as_slice);
        let declared = declared.filter(|(_, syntax)| !syntax.has_unlisted_keys(all()));
        let keys = declared.map(|(spec, syntax)| syntax.keys(spec, args.len() + 1, word));
        keys.into_iter().flatten().collect()
    }

    /// Describes a record, unless it has nothing for this user.
    pub(super) fn change(&self, id: ChangeId, record: &Record) -> Option<EntityChange> {
        let (call, is_whole) = (&record.call, self.sees_call(record));
        let rows = record.rows.iter();
        let rows = rows.filter(|change| !change.is_internal() && self.sees_row(&change.key));
        let all = || record.rows.iter();
        let before = self.redis_rows(all().map(|one| (one.key.as_slice(), one.before.as_deref())));
        let after = self.redis_rows(all().map(|one| (one.key.as_slice(), one.after.as_deref())));
        let rows = Vec::from_iter(rows.map(|change| ChangedRow {
            redis_before: before.value(&change.key),
            redis_after: after.value(&change.key),
            ..changed_row(change)
        }));
        let is_erasure = call.source == Source::Erase && self.sees_erasure(call);
        // The lead of a transaction has no command if its entity was not written.
        let has_command = call.source != Source::Host && !call.commands.is_empty();
        if rows.is_empty() && !is_erasure && !(is_whole && has_command) {
            return None;
        }
        let outline = (!is_whole).then(|| call.outline());
        let shown = outline.as_ref().unwrap_or(call);
        let effects = shown
            .effects
            .iter()
            .filter(|one| self.sees_all && !is_of_index(one));
        let link = record.link().filter(|link| *link != Link::default());
        Some(EntityChange {
            id: id.to_string(),
            tag: self.tag(record).map_or(Json::Null, |tag| json(&tag)),
            transaction: link.map(|link| format!("{:032x}", link.id)),
            time: time::format(link.map_or(record.time_ms, |link| link.time_ms)),
            source: call.source.name().into(),
            command: call.name(),
            args: args(shown),
            reply: Value::parse(&shown.reply, &ReplyLimits::default())
                .map_or(Json::Null, |one| one.to_json()),
            withheld: shown.is_partial,
            caller: call.caller.as_deref().and_then(user),
            version: call.source.is_guest().then(|| call.version.clone()),
            effects: effects.map(|one| self.effect(one)).collect(),
            rows,
        })
    }

    fn sees_erasure(&self, call: &Call) -> bool {
        let mut tags = call.commands.iter().flat_map(|one| one.args.first());
        tags.any(|tag| self.sees_tag(tag))
    }

    /// Whether the user may access the key that is this tag, or the keys that start with it.
    pub(super) fn sees_tag(&self, tag: &[u8]) -> bool {
        self.sees_key(tag) || self.sees_key(&[b"{", tag, b"}"].concat())
    }

    /// A record stores only the hash of its tag, so this looks for a key with that hash.
    fn tag(&self, record: &Record) -> Option<Vec<u8>> {
        let placement = &self.service.placement;
        let of_rows = record
            .rows
            .iter()
            .filter_map(|change| rows::owner(&change.key));
        let args = record
            .call
            .commands
            .iter()
            .flat_map(|one| one.args.iter().cloned());
        let key = of_rows
            .chain(args)
            .find(|key| placement.hash_of(key) == record.hash)?;
        Some(placement.hash.tag(&key).to_vec())
    }

    /// Whether an effect is free of sensitive arguments, and of channels that are not the user's.
    pub(super) fn sees_effect(&self, effect: &Deferred) -> bool {
        match effect {
            Deferred::Add(_, action) => !self.withhold(&mut action.clone()),
            Deferred::Publish(one) => {
                (self.identity).may(Role::Read, Resource::Channel(&one.channel))
            }
            Deferred::Cancel(_) => true,
        }
    }

    fn withhold(&self, action: &mut Action) -> bool {
        action.withhold(|service, command| {
            tasks::is_sensitive(self.runtime, self.service, service, command)
        })
    }

    pub(super) fn effect(&self, effect: &Deferred) -> String {
        match effect {
            Deferred::Add(_, action) => self.action(action),
            Deferred::Publish(_) if !self.sees_effect(effect) => "a publication".into(),
            _ => effect.to_string().chars().take(ACTION_CHARS_MAX).collect(),
        }
    }

    /// Describes a task without sensitive arguments. A URL may contain a secret from the service's
    /// configuration, so it needs the role that may read that. So does a mail's recipient.
    pub(super) fn action(&self, action: &Action) -> String {
        let mut action = action.clone();
        self.withhold(&mut action);
        if let Action::Http {
            request,
            on_response,
        } = &mut action
            && !self.may_deploy()
        {
            (request.url, *on_response) = ("request".into(), None);
        }
        action.to_string().chars().take(ACTION_CHARS_MAX).collect()
    }

    pub(super) fn may_deploy(&self) -> bool {
        (self.identity).may(Role::Deploy, Resource::Service(self.service.name()))
    }
}

pub(super) fn changed_row(RowChange { key, before, after }: &RowChange) -> ChangedRow {
    let (after, expires) = rows::value(after.as_deref());
    ChangedRow {
        row: rows::name(key),
        before: rows::value(before.as_deref()).0,
        after,
        expires,
        ..ChangedRow::default()
    }
}

/// The arguments of a call, or the words of each command of a transaction.
fn args(call: &Call) -> Vec<Json> {
    let args = |one: &Invocation| Vec::from_iter(one.args.iter().map(|arg| json(arg)));
    let queued = |one: &Invocation| {
        let name = Json::from(detach_database(&one.command).0);
        std::iter::once(name).chain(args(one)).collect::<Json>()
    };
    match call.source {
        Source::Transaction => call.commands.iter().map(queued).collect(),
        _ => call.commands.iter().flat_map(args).collect(),
    }
}

/// The name of a request's caller, without the claims of an end user.
fn user(caller: &str) -> Option<String> {
    let caller = split_database(caller).map_or(Some(caller), |(_, user)| user)?;
    Some(
        EndUser::decode(caller)
            .map_or(caller, |user| user.subject)
            .to_owned(),
    )
}
