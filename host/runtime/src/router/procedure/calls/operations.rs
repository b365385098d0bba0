//! What the fetches and files of a procedure need from the node.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::BoxFuture;
use vnode_access::app::derive;
use vnode_files::{Files, NewFile, Repetition};
use vnode_outbound::{Error, Limits, Policy, Request, Response};
use vnode_protocol::app::request_options::RequestOptions;
use vnode_replica::Watcher;

use super::Calls;
use crate::router::files;
use crate::router::procedure::Liveness;

impl vnode_operations::Host for Calls<'_> {
    fn policy(&self) -> &dyn Policy {
        &self.sender
    }

    fn fetch(
        &self,
        request: Request,
        options: RequestOptions,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        let is_safe = matches!(&*request.method, "GET" | "HEAD" | "OPTIONS");
        self.has_written.fetch_or(!is_safe, Relaxed);
        let seed = match self.liveness {
            Liveness::Step(step) => step.key.as_bytes(),
            _ => self.context.seed.as_slice(),
        };
        let token = self.token_from(
            seed,
            [b"", request.method.as_bytes(), request.url.as_bytes()],
        );
        Box::pin(async move {
            let token = token.map_err(|failure| Error::Invalid(failure.to_string()))?;
            let key = String::from_iter(token.bytes().iter().map(|byte| format!("{byte:02x}")));
            let limits = Limits::of_fetch(options, self.sender.limits());
            self.sender.send(request, limits, &key).await
        })
    }

    fn attempt(&self) -> u32 {
        match self.liveness {
            Liveness::Step(step) => step.attempt,
            _ => 1,
        }
    }

    fn files(&self, writes: bool) -> Result<Files, Error> {
        self.has_written.fetch_or(writes, Relaxed);
        let service = self.runtime.service_at(self.service.index.into());
        let service = service.ok_or(Error::Aborted("the service was removed"))?;
        let (files, view) = (files::of(self.runtime, service), self.runtime.view());
        Ok(match self.query() {
            Some(query) => files.watched_by(Arc::clone(query), Watcher::of(view.me())),
            None => files,
        })
    }

    fn file_token(&self, owner: &str) -> Result<Vec<u8>, Error> {
        let token = self.token_for([b"", b"file", owner.as_bytes()]);
        let token = token.map_err(|failure| Error::Invalid(failure.to_string()))?;
        Ok(token.bytes().iter().take(16).copied().collect())
    }

    fn file_repetition(&self, file: &NewFile) -> Repetition {
        let Liveness::Step(step) = self.liveness else {
            return match self.may_run_again {
                true => Repetition::Retry,
                false => Repetition::None,
            };
        };
        let fields = [&file.owner, &file.name, &file.media_type];
        let fields = fields.map(|one| one.as_deref().unwrap_or_default().as_bytes());
        let token = self.token_from(&step.secret, fields);
        token.map_or(Repetition::None, |token| {
            Repetition::Step(derive(token.bytes(), []))
        })
    }

    fn now_ms(&self) -> u64 {
        self.runtime.clock.now_ms()
    }
}
