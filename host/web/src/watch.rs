//! One client's watch of a live query, over a socket or as server-sent events. It decides which
//! answers the client may see, and when.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use http::HeaderValue;
use tokio::sync::Notify;
use vnode_protocol::app::Visibility;
use vnode_protocol::resp::catalog::GuestCommand;

use crate::channel::membership::Membership;
use crate::clients::{self, Counted, Ticket};
use crate::identity::{self, User};
use crate::issuers::Proof;
use crate::live::{Answer, Caller, Question, Starter, Subscription};
use crate::refusal::Refusal;
use crate::sessions::Followed;
use crate::socket::Version;
use crate::{Site, Sites, Web, cors, exchange};

/// The limit on the arguments of a watch, which are kept as long as it lasts.
const ARGS_BYTES_MAX: usize = 8 << 10;

/// The client of a socket or of an event stream.
pub(crate) struct Client {
    pub(crate) web: Arc<Web>,
    pub(crate) address: IpAddr,
    pub(crate) executor: usize,
    pub(crate) token: Option<String>,
    /// The origin of the page that has opened a socket, unless it is the listener's own.
    pub(crate) foreign_origin: Option<HeaderValue>,
    pub(crate) version: Version,
    /// Notified when one of the client's watches may have a new answer.
    pub(crate) wake: Arc<Notify>,
}

/// A call that has passed the access checks.
pub(crate) struct Permitted<'a> {
    pub(crate) site: &'a Site,
    pub(crate) target: GuestCommand,
    pub(crate) user: Option<User>,
}

impl Client {
    /// Checks the client's origin and token, and the call's visibility and arguments.
    pub(crate) async fn permit<'a>(
        &self,
        sites: &'a Sites,
        question: &Question,
    ) -> Result<Permitted<'a>, Refusal> {
        self.permit_as(self.token.as_deref(), sites, question).await
    }

    /// The same with another token.
    pub(crate) async fn permit_as<'a>(
        &self,
        token: Option<&str>,
        sites: &'a Sites,
        question: &Question,
    ) -> Result<Permitted<'a>, Refusal> {
        let found = sites.public(&question.service, &question.name);
        let (site, target, visibility) = found.ok_or_else(|| Refusal::no_public(&question.name))?;
        if let Some(origin) = &self.foreign_origin {
            cors::check_origin(&site.settings.cors, origin)?;
        }
        let is_optional = visibility == Visibility::Anonymous;
        let user = identity::authenticate(&self.web, site, token, is_optional).await?;
        exchange::check_arity(&self.web, sites, target, question.args.len())?;
        Ok(Permitted { site, target, user })
    }

    /// Returns what can end this user's watch: the token's expiry time, the issuer's keys that
    /// verified it, and a subscription to its revocation.
    fn follow(&self, user: Option<User>) -> (u64, Option<Proof>, Option<Followed>) {
        user.map_or((u64::MAX, None, None), |user| {
            let session = user.session.follow(&self.web, &self.wake);
            (user.expires_ms, user.proof, Some(session))
        })
    }

    fn subscribe(
        &self,
        caller: &Caller,
        question: (&Arc<Question>, bool),
    ) -> Result<Subscription, Refusal> {
        let starter = Starter {
            caller,
            address: clients::network(self.address),
            executor: self.executor,
            wake: &self.wake,
        };
        Subscription::new(&self.web, question, &starter)
    }
}

/// One watch. `R` is a reply that the client must not get before its watches are up to date.
pub(crate) struct Watch<R> {
    subscription: Subscription,
    caller: Caller,
    expires_ms: u64,
    /// The epoch of the cluster map at the client's last access check.
    permitted_in: u64,
    proof: Option<Proof>,
    session: Option<Followed>,
    /// The refresh request made when the watch joined its query. An earlier answer could be older
    /// than what the client has seen elsewhere.
    first: u64,
    /// The delayed replies, each with the refresh request that must be served first.
    held: VecDeque<(u64, Rc<R>)>,
    sent: Option<Arc<Answer>>,
    /// If set, the client gets the members of the channel to which the query admits it.
    pub(crate) membership: Option<Box<Membership>>,
    /// The error with which the next poll ends the watch.
    end: Option<Refusal>,
    counted: Counted,
}

impl<R> Watch<R> {
    pub(crate) async fn open(
        client: &Client,
        question: Question,
        ticket: &Ticket,
    ) -> Result<Self, Refusal> {
        if question.args.iter().map(Vec::len).sum::<usize>() > ARGS_BYTES_MAX {
            return Err(Refusal::too_big(format!(
                "the arguments of a live query are limited to {ARGS_BYTES_MAX} bytes"
            )));
        }
        let sites = client.web.sites();
        let permitted = client.permit(&sites, &question).await?;
        sites.check_watchable(permitted.target)?;
        let (caller, counted) = (
            identity::admit(permitted.user.as_ref(), ticket)?,
            ticket.count_watch()?,
        );
        let question = Question {
            service: permitted.site.service.name().to_owned(),
            name: question.name.to_ascii_uppercase(),
            args: question.args,
        };
        let subscription = client.subscribe(&caller, (&Arc::new(question), false))?;
        let (expires_ms, proof, session) = client.follow(permitted.user);
        Ok(Watch {
            first: subscription.dependencies().request(),
            subscription,
            caller,
            expires_ms,
            proof,
            session,
            permitted_in: sites.epoch,
            held: VecDeque::new(),
            sent: None,
            membership: None,
            end: None,
            counted,
        })
    }

    pub(crate) fn service(&self) -> &str {
        &self.subscription.question().service
    }

    /// When the client's token expires.
    pub(crate) fn expires_ms(&self) -> u64 {
        self.expires_ms
    }

    /// Delays `reply` until [`poll`](Self::poll) has returned every change that this node knows of
    /// now.
    pub(crate) fn hold(&mut self, reply: &Rc<R>) {
        let request = self.subscription.dependencies().requests();
        self.held.push_back((request, Rc::clone(reply)));
    }

    /// Makes the next poll fail.
    pub(crate) fn end(&mut self, why: Refusal) {
        self.end = Some(why);
    }

    /// Continues as the client's new user.
    pub(crate) async fn reauthorize(&mut self, client: &Client) -> Result<(), Refusal> {
        let sites = client.web.sites();
        let user = client
            .permit(&sites, self.subscription.question())
            .await?
            .user;
        let caller = user.as_ref().map(|user| Arc::clone(&user.session.caller));
        (self.expires_ms, self.proof, self.session) = client.follow(user);
        self.permitted_in = sites.epoch;
        match std::mem::replace(&mut self.caller, caller) == self.caller {
            true => Ok(()),
            false => self.resubscribe(client, false),
        }
    }

    fn resubscribe(&mut self, client: &Client, is_personal: bool) -> Result<(), Refusal> {
        let question = (self.subscription.question(), is_personal);
        self.subscription = client.subscribe(&self.caller, question)?;
        self.first = self.subscription.dependencies().request();
        self.held
            .iter_mut()
            .for_each(|(request, _)| *request = self.first);
        Ok(())
    }

    /// Whether a key, a session, an issuer or an origin may have been removed since the last check.
    fn may_be_revoked(&self, client: &Client) -> bool {
        self.permitted_in != client.web.runtime.view().map().epoch()
            || self.proof.as_ref().is_some_and(Proof::is_stale)
    }

    /// The answer that the client has.
    pub(crate) fn sent(&self) -> Option<Arc<Answer>> {
        self.sent.clone()
    }

    fn is_new(&self, answer: &Arc<Answer>) -> bool {
        self.sent
            .as_ref()
            .is_none_or(|sent| !Arc::ptr_eq(sent, answer))
    }

    /// Returns the newest answer, unless it was already sent. An error ends the watch.
    pub(crate) async fn poll(&mut self, client: &Client) -> Result<Option<Arc<Answer>>, Refusal> {
        let mut answer = self.permitted_answer(client).await?;
        if let Some(membership) = &mut self.membership {
            let question = self.subscription.question();
            answer = membership.follow(client, question, answer)?;
        }
        let Some(answer) = answer.filter(|answer| self.is_new(answer)) else {
            return Ok(None);
        };
        self.counted
            .hold(answer.result.as_deref().unwrap_or_default())?;
        let sent = self.sent.replace(Arc::clone(&answer));
        Ok(sent
            .is_none_or(|sent| sent.result != answer.result)
            .then_some(answer))
    }

    /// The query's newest answer for this client, once there is one.
    async fn permitted_answer(&mut self, client: &Client) -> Result<Option<Arc<Answer>>, Refusal> {
        self.end.take().map_or(Ok(()), Err)?;
        self.session.as_ref().map_or(Ok(()), Followed::check)?;
        if self.expires_ms < u64::MAX && self.expires_ms <= client.web.runtime.clock.now_ms() {
            return Err(Refusal::unauthorized("the token has expired"));
        }
        loop {
            let awaited = self.held.back().map_or(0, |(request, _)| *request);
            let newest = self.subscription.answer(awaited.max(self.first));
            let Some((answer, served)) = newest.filter(|(_, served)| *served >= self.first) else {
                return Ok(None);
            };
            if answer
                .audience
                .only
                .as_ref()
                .is_some_and(|only| *only != self.caller)
            {
                self.resubscribe(client, true)?;
                continue;
            }
            if self.is_new(&answer) && self.may_be_revoked(client) {
                let sites = client.web.sites();
                let permitted =
                    Box::pin(client.permit(&sites, self.subscription.question())).await?;
                self.proof = permitted.user.and_then(|user| user.proof);
                self.permitted_in = sites.epoch;
            }
            match answer.audience.visibility {
                Visibility::Internal | Visibility::Trusted => return Err(Refusal::not_found()),
                Visibility::Public if self.caller.is_none() => return Err(Refusal::signed_out()),
                Visibility::Public | Visibility::Anonymous => {}
            }
            self.held.retain(|(request, _)| *request > served);
            return Ok(Some(answer));
        }
    }
}
