//! Runs a client's command as a task: HTTP, `VNODE.WITH`, several keys, coverage.

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode_ring::{PartitionId, Role};

use super::front::Front;
use super::joined::Joined;
use super::reply::{self, Reply};
use super::trace::{Recorder, Step};
use super::wishes::{Wished, Wishes};
use super::{Call, Coordinator, PATIENCE, Route, UnderWay, join_all, retry};
use crate::descriptor::CommandSpec;
use crate::executor::Message;
use crate::resp::catalog::GuestCommand;
use crate::vnode::failure::Failure;
use crate::vnode::request::{Consistency, ReplyTo, Request, Work};
use crate::vnode::service::Ended;
use crate::vnode::service::traffic::{Traffic, outcome_of};
use crate::vnode::words::Words;

/// Most keys of one command that are in flight at once.
const KEYS_AT_ONCE: usize = 64;

impl Coordinator {
    /// Runs a command to its end: one RESP3 value, errors included.
    pub async fn call(&self, target: GuestCommand, words: Words, wishes: Wishes) -> Vec<u8> {
        let command = Wished {
            target,
            words,
            wishes,
            traced: false,
        };
        self.execute(command).await.0.into_bytes()
    }

    /// The same, with what each vnode did.
    pub async fn call_traced(
        &self,
        target: GuestCommand,
        words: Words,
        wishes: Wishes,
    ) -> (Vec<u8>, Vec<Step>) {
        let command = Wished {
            target,
            words,
            wishes,
            traced: true,
        };
        let (reply, steps) = self.execute(command).await;
        (reply.into_bytes(), steps)
    }

    /// Runs a command and counts its outcome. There are steps only if it is traced.
    pub(crate) async fn execute(&self, command: Wished) -> (Reply, Vec<Step>) {
        let _under_way = UnderWay::new(&self.calls);
        let call = Call {
            wishes: command.wishes,
            recorder: command.traced.then(Recorder::default),
        };
        let reply = self.run(command.target, command.words, &call).await;
        let reply = reply.unwrap_or_else(Reply::from);
        self.count_answer(command.target, reply.error().map_or(Ended::Ok, outcome_of));
        let steps = call.recorder.map(Recorder::into_steps);
        (reply, steps.unwrap_or_default())
    }

    /// Counts a reply that a client of this node gets.
    pub(crate) fn count_answer(&self, target: GuestCommand, ended: Ended) {
        if let Some(service) = self.services.get(target.service) {
            service.traffic.counters(target.command, None).count(ended);
        }
    }

    /// Counts the failure that ends a stream, and returns it as the client is to see it.
    pub(super) fn stream_failed(&self, target: GuestCommand, failure: Failure) -> Failure {
        let error = reply::encode(&failure);
        let kind = self.front().spec(target).map(|spec| spec.kind);
        let corrected = kind.and_then(|kind| retry::correct(kind, &error));
        self.count_answer(target, outcome_of(corrected.as_ref().unwrap_or(&error)));
        corrected.map_or(failure, |error| Failure::of_answer(&error))
    }

    async fn run(&self, target: GuestCommand, words: Words, call: &Call) -> Result<Reply, Failure> {
        let front = self.front();
        let (Some(service), Some(spec)) = (self.services.get(target.service), front.spec(target))
        else {
            return Err(Failure::Usage("no such command".into()));
        };
        if !spec.takes(words.len()) {
            return Err(Failure::Usage(format!(
                "wrong number of arguments for '{}' command",
                spec.name.to_ascii_lowercase()
            )));
        }
        if self.is_draining() {
            return Err(Failure::Draining);
        }
        let running = Running {
            coordinator: self,
            front: &front,
            traffic: &service.traffic,
            target,
            spec,
            consistency: call.wishes.over(self.consistency(&front, target))?,
            call,
        };
        match self.route(&front, target, &words)? {
            Route::One { partition, hash } => {
                Ok(Reply::Whole(running.on_vnode(partition, hash, words).await))
            }
            Route::EachKey => running.on_each_key(&words).await,
            Route::Coverage => Ok(running.on_ring(&words).await),
        }
    }
}

/// A command that has passed the checks.
struct Running<'a> {
    coordinator: &'a Coordinator,
    front: &'a Front,
    traffic: &'a Traffic,
    target: GuestCommand,
    spec: &'a CommandSpec,
    consistency: Consistency,
    call: &'a Call,
}

impl Running<'_> {
    async fn on_ring(&self, words: &Words) -> Reply {
        let (coordinator, begun) = (self.coordinator, Instant::now());
        let answer = coordinator.cover(self.target, self.spec, words, self.call);
        let answer = answer.await;
        coordinator.count_coverage(self.target, answer.as_ref().err(), begun);
        answer.unwrap_or_else(|failure| Reply::Whole(self.corrected(reply::encode(&failure))))
    }

    /// Runs the command once per key and joins the replies in the order of the keys.
    async fn on_each_key(&self, words: &Words) -> Result<Reply, Failure> {
        let limits = self.coordinator.limits();
        let mut joined = Joined::new(self.spec.aggregate, limits);
        let (mut done, mut applied, mut measured) = (0, false, false);
        while let Some(replies) = self.on_next_keys(words, &mut done).await {
            applied |= self.spec.writes() && !replies.iter().all(|one| retry::invites_retry(one));
            for reply in replies {
                if applied && retry::invites_retry(&reply) {
                    return Ok(Reply::Whole(retry::uncertain(&reply)));
                }
                joined.add(&reply)?;
            }
            if !measured && !self.spec.writes() && joined.bytes() > limits.output_buffer_bytes_max {
                self.check_size(words, done, joined.measuring()).await?;
                measured = true;
            }
        }
        Ok(joined.into_reply())
    }

    /// Reads the remaining keys without keeping their values, so that a reply beyond the limit is
    /// refused before memory is spent on it.
    async fn check_size(
        &self,
        words: &Words,
        mut done: usize,
        mut total: Joined<'_>,
    ) -> Result<(), Failure> {
        let call = &Call {
            wishes: self.call.wishes,
            recorder: None,
        };
        let untraced = Running { call, ..*self };
        while let Some(replies) = untraced.on_next_keys(words, &mut done).await {
            replies.iter().try_for_each(|reply| total.add(reply))?;
        }
        Ok(())
    }

    /// The replies for as many of the keys after `done` as fit in half an output buffer.
    async fn on_next_keys(&self, words: &Words, done: &mut usize) -> Option<Vec<Vec<u8>>> {
        let room = self.coordinator.limits().output_buffer_bytes_max / 2;
        let window = (room / self.traffic.reply_reservation()).clamp(1, KEYS_AT_ONCE);
        let mut pending = Vec::new();
        for positions in self.spec.calls(words.len()).skip(*done).take(window) {
            pending.push(self.on_key(Words::copy(positions.map(|at| words.get(at)))));
        }
        if pending.is_empty() {
            return None;
        }
        *done += pending.len();
        // A request is sent when its future is first polled, and `join_all` polls them all.
        Some(join_all(pending).await)
    }

    async fn on_key(&self, words: Words) -> Vec<u8> {
        match self.coordinator.route(self.front, self.target, &words) {
            Ok(Route::One { partition, hash }) => self.on_vnode(partition, hash, words).await,
            Ok(_) => reply::encode(&Failure::Usage("the command needs its keys".into())),
            Err(failure) => reply::encode(&failure),
        }
    }

    async fn on_vnode(&self, partition: PartitionId, hash: u64, words: Words) -> Vec<u8> {
        let (coordinator, begun) = (self.coordinator, Instant::now());
        self.traffic.saw_value(words.bytes());
        let mut answer = self.send(partition, hash, words).await;
        if let Some(recorder) = &self.call.recorder {
            answer = coordinator.record_answer(recorder, partition, begun, answer);
        }
        let reply = answer.unwrap_or_else(|failure| reply::encode(&failure));
        self.traffic.saw_value(reply.len());
        self.corrected(reply)
    }

    fn corrected(&self, reply: Vec<u8>) -> Vec<u8> {
        retry::correct(self.spec.kind, &reply).unwrap_or(reply)
    }

    /// Sends one request and waits for its reply.
    async fn send(
        &self,
        partition: PartitionId,
        hash: u64,
        words: Words,
    ) -> Result<Vec<u8>, Failure> {
        let (coordinator, target) = (self.coordinator, self.target);
        let (reply_to, reply) = oneshot::channel();
        let request = Box::new(Request {
            service: u16::try_from(target.service).unwrap_or(u16::MAX),
            command: u16::try_from(target.command).unwrap_or(u16::MAX),
            partition,
            range: partition,
            hash,
            words,
            now_ms: coordinator.now_ms(),
            id: coordinator.next_id(),
            alone: false,
            role: Role::Primary,
            work: Work::Command,
            consistency: self.consistency,
            trace: self.call.recorder.as_ref().map(|_| Box::default()),
            tries: 0,
            arrived: Instant::now(),
            reply_to: ReplyTo::Task(reply_to),
        });
        let executor = coordinator.executor_of(coordinator.seat(target.service, partition));
        let inbox = coordinator.inboxes.get(executor).ok_or(Failure::Draining)?;
        inbox.send(Message::Request(request));
        // The vnode's own node gives up first, and can explain why.
        let within = self.consistency.within();
        match tokio::time::timeout(within + PATIENCE, reply).await {
            Ok(Ok(reply)) => Ok(reply),
            // The executor stopped with the request in hand.
            Ok(Err(_)) if self.spec.writes() => Err(Failure::PeerGone {
                node: coordinator.view().me().to_string(),
            }),
            Ok(Err(_)) => Err(Failure::Draining),
            Err(_) => Err(Failure::Timeout {
                within,
                limit: "request_timeout",
            }),
        }
    }
}
