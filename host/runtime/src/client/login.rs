//! Authentication of a RESP connection: `AUTH`, the check of each command, and revocation.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_access::{Caller, Credentials, LoginError};
use vnode_protocol::resp::builtin::{self, Gate, Next};
use vnode_protocol::resp::catalog::Target;
use vnode_protocol::resp::codec::Words;
use vnode_protocol::resp::facts::{Facts, PasswordCheck};
use vnode_protocol::resp::session::ClientInfo;
use vnode_protocol::resp::write;
use vnode_ring::access::Users;

use crate::Runtime;
use crate::client::{Task, permissions};
use crate::connection::login::Login;
use crate::observe::overloads::Cause;
use crate::registry::command_table::CommandTable;
use crate::router::once::Token;
use crate::router::options::{self, WithOptions};
use crate::router::reply::Reply;
use crate::scheduler::inbox::Message;

/// A successful login that takes this long has waited for other password checks.
const DELAYED_AFTER: Duration = Duration::from_secs(1);

/// Checks a client's credentials, and notes an overload if a valid login had to wait.
#[doc(hidden)]
pub async fn log_in(
    runtime: &Runtime,
    credentials: &Credentials,
    address: IpAddr,
) -> Result<Caller, LoginError> {
    let begun = Instant::now();
    let caller = runtime.access.log_in(credentials, address).await?;
    if begun.elapsed() > DELAYED_AFTER {
        runtime.note_overload(Cause::Logins);
    }
    Ok(caller)
}

/// Whether a command may run. If not, appends an error reply to `out`.
#[inline]
pub(super) fn allows(
    login: &Login,
    (runtime, table): (&Runtime, &CommandTable),
    (target, words): (Target, Words<'_>),
    out: &mut Vec<u8>,
) -> bool {
    let is_open = || matches!(target, Target::Builtin(one) if one.before_auth == Gate::Open);
    if !login.is_required() || is_open() {
        return true;
    }
    let Some(caller) = login.caller() else {
        write::error(out, "NOAUTH", "Authentication required.");
        return false;
    };
    let allowed = permissions::check(runtime, table, caller, target, words);
    allowed
        .map_err(|why| write::error(out, "NOPERM", &why.to_string()))
        .is_ok()
}

/// Applies the user accounts from a new cluster map, and closes the connections whose login was
/// revoked.
pub fn follow_users(runtime: &Runtime, users: &Users) {
    if runtime.access.follow(users) {
        for inbox in runtime.scheduler.inboxes() {
            inbox.send(Message::Inspect(Box::new(|executor| {
                executor.connections().end_revoked();
            })));
        }
    }
}

impl Task {
    /// Authorizes a request, and runs it if it is a built-in command that can be answered here.
    #[inline]
    pub(super) fn run_checked(
        &self,
        (table, words): (&CommandTable, Words<'_>),
        (now_ms, clients): (u64, &[ClientInfo]),
        out: &mut Vec<u8>,
    ) -> Next {
        let state = &mut *self.connection.state.borrow_mut();
        let (login, session) = (&mut state.login, &mut state.session);
        // The password check only tests whether the client is logged in, because `log_in` verifies
        // credentials before a built-in command sees them.
        let is_verified: &PasswordCheck<'_> = &|_, _| login.caller().is_some();
        let password = login.is_required().then_some(is_verified);
        let next = self.info.with_facts(table, now_ms, clients, |facts| {
            let facts = Facts { password, ..*facts };
            builtin::dispatch_if(words, session, &facts, out, |target, out| {
                allows(login, (&self.runtime, table), (target, words), out)
            })
        });
        if !session.authenticated {
            // `RESET` has logged the client out.
            login.log_out();
        }
        next
    }

    /// Attaches this connection's user name to a command's arguments.
    #[inline]
    pub(super) fn with_caller(&self, words: CommandArgs) -> CommandArgs {
        let state = self.connection.state.borrow();
        words
            .sent_by(state.login.name())
            .in_database(state.session.database)
    }

    /// Parses and checks the command inside `VNODE.WITH` or `VNODE.TRACE`.
    pub(super) fn unwrap_command(
        &self,
        words: &CommandArgs,
    ) -> Result<(WithOptions, Option<Token>), Failure> {
        let (command, token) = options::parse_with_token(&self.runtime, words)?;
        if let Some(caller) = self.connection.state.borrow().login.caller() {
            let allowed =
                permissions::check_command(&self.runtime, caller, command.target, &command.words);
            allowed.map_err(|why| Failure::Refused {
                code: "NOPERM".into(),
                message: why.to_string(),
            })?;
        }
        Ok((command, token))
    }

    /// Handles an `AUTH` or `HELLO` that has credentials. If authentication fails, the connection
    /// keeps its current login.
    pub(super) async fn log_in(
        &self,
        credentials: &Credentials,
        words: &CommandArgs,
        silent: bool,
    ) {
        let address = self.connection.state.borrow().session.client.addr.parse();
        let address = address.map_or(Ipv4Addr::UNSPECIFIED.into(), |one: SocketAddr| one.ip());
        let mut reply = Vec::new();
        match self
            .meanwhile(log_in(&self.runtime, credentials, address))
            .await
        {
            Ok(caller) => {
                if !self.adopt(caller) {
                    return self.connection.state.borrow_mut().drop_replies();
                }
                let table = self.command_table();
                self.run_builtin(words, &table, &mut reply);
            }
            Err(error @ LoginError::Wrong) => {
                write::error(&mut reply, "WRONGPASS", &error.to_string())
            }
            Err(error) => write::error(&mut reply, "BUSY", &error.to_string()),
        }
        self.answer(Reply::Whole(reply), silent);
    }

    /// Logs the connection in as `caller`. Returns false if the user's account changed while the
    /// password was being verified.
    fn adopt(&self, caller: Caller) -> bool {
        let state = &mut *self.connection.state.borrow_mut();
        if state.login.name() != Some(caller.name()) {
            // Drop the subscriptions, since they were authorized for the previous user.
            self.subscription.take();
        }
        state.session.user = Some(Arc::clone(caller.name()));
        state.login = Login::of(caller);
        state
            .login
            .refresh(&self.runtime.access, &mut state.session)
    }
}
