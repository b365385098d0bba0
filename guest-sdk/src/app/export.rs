//! Implements the WIT interface `app` for any guest.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::types::arity;
use super::{App, Policy, Procedure, Visibility};
use crate::app_bindings::exports::vnode::host::app as wit;
use crate::door::Export;
use crate::procedure::{Progress, Task};
use crate::web::{Request, Response};
use crate::{Error, Reply, Result, Vnode, resp};

thread_local! {
    static WAITING: RefCell<BTreeMap<u64, Task<'static, wit::Step>>> = const { RefCell::new(BTreeMap::new()) };
}

impl<E: Export> wit::Guest for E {
    fn describe_app() -> wit::Manifest {
        // Keep the import in the component. A host that ignores this interface lacks it too, so it
        // refuses the guest instead of exposing the internal commands.
        #[cfg(target_family = "wasm")]
        std::hint::black_box(crate::context::now_ms as fn() -> u64);
        #[cfg(target_family = "wasm")]
        if E::Vnode::IS_ONLY_APP {
            crate::bindings::vnode::host::usage::declare();
        }
        manifest(&E::Vnode::APP)
    }

    fn start(id: u64, name: String, input: wit::Input) -> wit::Step {
        advance(id, start(E::Vnode::APP, &name, input))
    }

    fn resume(id: u64, results: Vec<Vec<u8>>) -> wit::Step {
        match WAITING.with_borrow_mut(|waiting| waiting.remove(&id)) {
            Some(mut task) => {
                task.deliver(results);
                advance(id, task)
            }
            None => replied(Err(
                "the host resumed a procedure that is not suspended".into()
            )),
        }
    }

    fn cancel(id: u64) {
        drop(WAITING.with_borrow_mut(|waiting| waiting.remove(&id)));
    }
}

fn advance(id: u64, mut task: Task<'static, wit::Step>) -> wit::Step {
    match task.poll() {
        Ok(Progress::Finished(step)) => step,
        Ok(Progress::Waiting(calls)) => {
            WAITING.with_borrow_mut(|waiting| waiting.insert(id, task));
            wit::Step::Waiting(calls)
        }
        Err(error) => replied(Err(error)),
    }
}

/// Creates the task of a procedure, without polling it.
pub(crate) fn start(app: App, name: &str, input: wit::Input) -> Task<'static, wit::Step> {
    let task = match input {
        wit::Input::Args(args) => {
            let procedure = app.all_procedures().find(|one| one.policy.name == name);
            procedure.map(|procedure| Task::new(async { replied(procedure.call(args).await) }))
        }
        wit::Input::Request(request) => {
            app.routes
                .iter()
                .find(|one| one.is_named(name))
                .map(|route| {
                    let running = (route.run)(Request::from_wit(request));
                    Task::new(async move { responded(&app, running.await) })
                })
        }
    };
    task.unwrap_or_else(|| Task::new(async { replied(Err("no such procedure".into())) }))
}

fn replied(result: Result<Reply>) -> wit::Step {
    wit::Step::Replied(resp::encode(result))
}

fn responded(app: &App, result: Result<Response>) -> wit::Step {
    let page = |error: Error| match app.error_page.zip(app.status_of(error.code())) {
        Some((page, status)) => page(&error, status),
        None => Err(error),
    };
    match result.or_else(page) {
        Ok(response) => wit::Step::Responded(response.into_wit()),
        Err(error) => replied(Err(error)),
    }
}

impl Procedure {
    /// The numbers of arguments that it takes.
    pub(crate) fn counts(&self) -> RangeInclusive<usize> {
        self.parameters.len() - self.optional..=self.parameters.len()
    }

    async fn call(&self, args: Vec<Vec<u8>>) -> Result<Reply> {
        if !self.counts().contains(&args.len()) {
            let name = self.policy.name.to_ascii_lowercase();
            return Err(format!("wrong number of arguments for '{name}' command").into());
        }
        (self.run)(args).await
    }

    pub(crate) fn declaration(&self) -> wit::Procedure {
        wit::Procedure {
            name: self.policy.name.into(),
            summary: self.summary.into(),
            syntax: self.parameters.join(" "),
            arity: arity(self.parameters.len(), self.optional),
        }
    }
}

fn manifest(app: &App) -> wit::Manifest {
    let mut manifest = wit::Manifest {
        procedures: app.all_procedures().map(Procedure::declaration).collect(),
        policies: app
            .all_policies()
            .map(|one| policy(one.name, *one))
            .collect(),
        routes: Vec::new(),
        files: Vec::new(),
        statuses: app
            .all_statuses()
            .map(|(code, status)| (code.into(), status))
            .collect(),
    };
    let mut handlers = BTreeSet::new();
    for route in app.routes {
        let name = route.procedure();
        #[cfg(target_family = "wasm")]
        if let Some(upload) = route.upload {
            (upload.declare)(&name, upload.bytes_max);
        }
        if handlers.insert(name.clone()) {
            manifest
                .policies
                .push(policy(&name, Policy::of("").internal()));
            manifest.procedures.push(wit::Procedure {
                name: name.clone(),
                summary: format!("Handle {} {}", route.method, route.path),
                syntax: String::new(),
                arity: 1,
            });
        }
        manifest.routes.push(wit::Route {
            method: route.method.into(),
            path: route.path.into(),
            procedure: name,
            anonymous: route.is_anonymous,
        });
    }
    let command_routes = app.command_routes.iter().map(|route| wit::Route {
        method: route.method.into(),
        path: route.path.into(),
        procedure: route.command.into(),
        anonymous: route.is_anonymous,
    });
    manifest.routes.extend(command_routes);
    manifest
        .files
        .extend(app.files.iter().map(|(path, content)| wit::File {
            path: (*path).into(),
            content: content.to_vec(),
        }));
    manifest
}

fn policy(name: &str, policy: Policy) -> wit::Policy {
    wit::Policy {
        name: name.into(),
        visibility: match policy.visibility {
            Visibility::Internal => wit::Visibility::Internal,
            Visibility::Trusted => wit::Visibility::Trusted,
            Visibility::Public => wit::Visibility::Public,
            Visibility::Anonymous => wit::Visibility::Anonymous,
        },
        sensitive: policy.is_sensitive,
    }
}
