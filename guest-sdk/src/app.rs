//! Declares a web application: its entities, procedures, routes and files. Needs the feature `app`.
//!
//! ```
//! use guest_sdk::app::prelude::*;
//! use guest_sdk::testing::TestVnode;
//!
//! entity! {
//!     /// A page that counts its visits.
//!     #[key = "page:"]
//!     struct Page(String);
//!
//!     impl Page {
//!         /// Count a visit
//!         #[write(internal)]
//!         fn visit(&self) -> Result<i64> {
//!             let visits = store::get_int(self.key())? + 1;
//!             store::put(self.key(), visits.to_string())?;
//!             Ok(visits)
//!         }
//!     }
//! }
//!
//! async fn visit(request: Request) -> Result<Response> {
//!     Response::json(&Page(request.param("name")?).visit().await?)
//! }
//!
//! app! {
//!     pub struct Visits as "visits" = App::new()
//!         .entities(&[Page::COMMANDS])
//!         .routes(routes![POST "/pages/{name}" => visit for anyone]);
//! }
//!
//! let mut visits = TestVnode::<Visits>::new();
//! visits.request(Request::new("POST", "/pages/home"));
//! assert_eq!(visits.request(Request::new("POST", "/pages/home")).text(), "2");
//! ```

mod entity;
pub(crate) mod export;
mod macros;
mod native;
#[doc(hidden)]
pub mod types;
#[doc(hidden)]
pub mod values;

use std::pin::Pin;
use std::time::Duration;

pub use self::entity::{Commands, Entity};
#[doc(hidden)]
pub use self::entity::{SpecTable, entity_of, stub};
#[cfg(feature = "time")]
pub use self::native::{Time, now};
use crate::queue::Queue;
use crate::web::{Request, Response};
use crate::{Error, Reply, Result};

/// Everything that a web application usually needs.
pub mod prelude {
    pub use super::{App, CommandRoute, Entity};
    pub use crate::procedure::{Pending, atomic, consistent, join, join_all};
    pub use crate::table::{
        AnyIndex, AnySharedIndex, Index, Page, Record, SearchIndex, SharedIndex, SharedPage, Table,
        Total,
    };
    pub use crate::web::{Request, Response};
    pub use crate::{Error, Result, config, context, effects, identity, job, log, store, workflow};
    pub use crate::{app, entity, indexes, procedures, queue, queues, record, routes, workflows};
}

/// The HTTP statuses of the error codes that [`Error`] has constructors for.
const STATUSES: [(&str, u16); 5] = [
    ("UNAUTHORIZED", 401),
    ("FORBIDDEN", 403),
    ("NOTFOUND", 404),
    ("CONFLICT", 409),
    ("INVALID", 422),
];

/// The future of a procedure or a route.
#[doc(hidden)]
pub type Running<T> = Pin<Box<dyn Future<Output = Result<T>>>>;

/// What a guest offers besides its commands. Give it to [`app!`](crate::app!), or set
/// [`Vnode::APP`](crate::Vnode::APP) and use `export!(Guest, app)`.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct App {
    is_declared: bool,
    entities: &'static [Commands],
    indexes: Option<Commands>,
    pub(crate) procedures: &'static [&'static [Procedure]],
    workflows: &'static [&'static [Workflow]],
    queues: &'static [&'static [Queue]],
    policies: &'static [Policy],
    pub(crate) routes: &'static [Route],
    pub(crate) command_routes: &'static [CommandRoute],
    pub(crate) files: &'static [(&'static str, &'static [u8])],
    statuses: &'static [(&'static str, u16)],
    pub(crate) error_page: Option<fn(&Error, u16) -> Result<Response>>,
}

impl Default for App {
    fn default() -> App {
        App::new()
    }
}

impl App {
    /// The value for a guest that is not an application.
    pub(crate) const NONE: App = App {
        is_declared: false,
        ..App::new()
    };

    /// An application with nothing in it yet.
    pub const fn new() -> App {
        App {
            is_declared: true,
            entities: &[],
            indexes: None,
            procedures: &[],
            workflows: &[],
            queues: &[],
            policies: &[],
            routes: &[],
            command_routes: &[],
            files: &[],
            statuses: &[],
            error_page: None,
        }
    }

    /// Sets the entities, given the `COMMANDS` of each [`entity!`](crate::entity).
    pub const fn entities(self, entities: &'static [Commands]) -> App {
        App { entities, ..self }
    }

    /// Sets the tables, as listed by [`indexes!`](crate::indexes). From 0.1.3 on, the host fills
    /// their indexes after each deploy, and knows which of their fields a deploy adds.
    pub const fn indexes(self, tables: Commands) -> App {
        let indexes = Some(tables);
        App { indexes, ..self }
    }

    /// Sets the procedures, given the constant of each [`procedures!`](crate::procedures).
    pub const fn procedures(self, procedures: &'static [&'static [Procedure]]) -> App {
        App { procedures, ..self }
    }

    /// Sets the workflows, given the constant of each [`workflows!`](crate::workflows).
    pub const fn workflows(self, workflows: &'static [&'static [Workflow]]) -> App {
        App { workflows, ..self }
    }

    /// Sets the queues, given the constant of each [`queues!`](crate::queues). They need host
    /// 0.1.4.
    pub const fn queues(self, queues: &'static [&'static [Queue]]) -> App {
        App { queues, ..self }
    }

    /// The access rules of commands that are not declared with [`entity!`](crate::entity), such as
    /// `Policy::of("RING").internal()`.
    pub const fn policies(self, policies: &'static [Policy]) -> App {
        App { policies, ..self }
    }

    /// Sets the routes, as listed by [`routes!`](crate::routes).
    pub const fn routes(self, routes: &'static [Route]) -> App {
        App { routes, ..self }
    }

    /// Sets the routes that lead straight to a command. They need host 0.1.4.
    pub const fn command_routes(self, command_routes: &'static [CommandRoute]) -> App {
        App {
            command_routes,
            ..self
        }
    }

    /// Static files that are part of the component, such as
    /// `("/index.html", include_bytes!("index.html"))`.
    pub const fn files(self, files: &'static [(&'static str, &'static [u8])]) -> App {
        App { files, ..self }
    }

    /// The HTTP statuses of further error codes, such as `("SOLDOUT", 410)`. A code without one
    /// gets 400, except that `ERR` counts as an internal error.
    pub const fn statuses(self, statuses: &'static [(&'static str, u16)]) -> App {
        App { statuses, ..self }
    }

    /// Builds the response of a route that fails with an error that has a status. The host answers
    /// all other errors.
    pub const fn error_page(self, page: fn(&Error, u16) -> Result<Response>) -> App {
        let error_page = Some(page);
        App { error_page, ..self }
    }

    #[doc(hidden)]
    pub const fn is_declared(&self) -> bool {
        self.is_declared
    }

    pub(crate) fn all_statuses(&self) -> impl DoubleEndedIterator<Item = (&'static str, u16)> {
        STATUSES.into_iter().chain(self.statuses.iter().copied())
    }

    pub(crate) fn status_of(&self, code: &str) -> Option<u16> {
        let declared = self.all_statuses().rfind(|(known, _)| *known == code);
        declared.map(|(_, status)| status)
    }

    fn all_commands(&self) -> impl Iterator<Item = &Commands> {
        self.entities.iter().chain(&self.indexes)
    }

    pub(crate) fn all_procedures(&self) -> impl Iterator<Item = &'static Procedure> {
        let of_queues = self.all_queues().map(|queue| &queue.procedure);
        self.procedures.iter().copied().flatten().chain(of_queues)
    }

    pub(crate) fn all_queues(&self) -> impl Iterator<Item = &'static Queue> + use<> {
        self.queues.iter().copied().flatten()
    }

    pub(crate) fn all_workflows(&self) -> impl Iterator<Item = &'static Workflow> + use<> {
        self.workflows.iter().copied().flatten()
    }

    pub(crate) fn workflow(&self, name: &str) -> Option<&'static Workflow> {
        let mut all = self.all_workflows();
        all.find(|one| one.procedure.policy.name.eq_ignore_ascii_case(name))
    }

    /// The declared access rules of commands, procedures and workflows. Routes have their own.
    pub(crate) fn all_policies(&self) -> impl Iterator<Item = &'static Policy> {
        let entities = self.all_commands().flat_map(|entity| entity.policies);
        let procedures = self.all_procedures().map(|procedure| &procedure.policy);
        let workflows = self.all_workflows().map(|one| &one.procedure.policy);
        entities
            .chain(procedures)
            .chain(workflows)
            .chain(self.policies)
    }
}

/// Who may call a command or a procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visibility {
    Internal,
    Trusted,
    Public,
    Anonymous,
}

/// The access rules of a command or a procedure. By default, only clients of the RESP and admin
/// ports and the service itself may call it.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Policy {
    pub(crate) name: &'static str,
    pub(crate) visibility: Visibility,
    pub(crate) is_sensitive: bool,
    pub(crate) types: Option<types::Describe>,
}

impl Policy {
    /// The default rules for the command of this name, which is in upper case.
    pub const fn of(name: &'static str) -> Policy {
        Policy {
            name,
            visibility: Visibility::Trusted,
            is_sensitive: false,
            types: None,
        }
    }

    /// Adds the types for generated clients and for rollouts.
    #[doc(hidden)]
    pub const fn typed(self, describe: types::Describe) -> Policy {
        let types = Some(describe);
        Policy { types, ..self }
    }

    /// Only timers, messages, procedures and routes may call it.
    pub const fn internal(self) -> Policy {
        let visibility = Visibility::Internal;
        Policy { visibility, ..self }
    }

    /// Signed-in users of the web listener may call it too, with any arguments.
    pub const fn public(self) -> Policy {
        let visibility = Visibility::Public;
        Policy { visibility, ..self }
    }

    /// Anybody who reaches the web listener may call it, with any arguments.
    pub const fn anonymous(self) -> Policy {
        let visibility = Visibility::Anonymous;
        Policy { visibility, ..self }
    }

    /// Keeps the arguments out of all logs, because one is a password or a token.
    pub const fn sensitive(self) -> Policy {
        let is_sensitive = true;
        Policy {
            is_sensitive,
            ..self
        }
    }
}

/// One procedure of [`procedures!`](crate::procedures).
#[derive(Clone, Copy, Debug)]
pub struct Procedure {
    #[doc(hidden)]
    pub policy: Policy,
    #[doc(hidden)]
    pub summary: &'static str,
    #[doc(hidden)]
    pub parameters: &'static [&'static str],
    /// How many of the last parameters may be left out.
    #[doc(hidden)]
    pub optional: usize,
    #[doc(hidden)]
    pub run: fn(Vec<Vec<u8>>) -> Running<Reply>,
}

/// One workflow of [`workflows!`](crate::workflows).
#[derive(Clone, Copy, Debug)]
pub struct Workflow {
    #[doc(hidden)]
    pub procedure: Procedure,
    #[doc(hidden)]
    pub retention: Duration,
    #[doc(hidden)]
    pub result: types::Describe,
}

/// One route of [`routes!`](crate::routes).
#[derive(Clone, Copy, Debug)]
pub struct Route {
    #[doc(hidden)]
    pub method: &'static str,
    #[doc(hidden)]
    pub path: &'static str,
    /// The path of the handler function.
    #[doc(hidden)]
    pub handler: &'static [&'static str],
    #[doc(hidden)]
    pub is_anonymous: bool,
    #[doc(hidden)]
    pub run: fn(Request) -> Running<Response>,
    #[doc(hidden)]
    pub upload: Option<Upload>,
    #[doc(hidden)]
    pub types: Option<types::Describe>,
}

/// A route that the host serves with one command of an entity, and no handler.
///
/// The command's arguments come from the path, and then from the query of a `GET` or `DELETE`, or
/// else from the members of the JSON body. The one parameter of the path that the command lacks is
/// the entity's id. The response is the reply in JSON. Only a real node serves such a route, and
/// not [`TestVnode`](crate::testing::TestVnode).
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct CommandRoute {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) command: &'static str,
    pub(crate) is_anonymous: bool,
}

impl CommandRoute {
    /// A route for signed-in users, such as `("POST", "/boards/{board}/posts", "ADD_POST")`.
    pub const fn new(method: &'static str, path: &'static str, command: &'static str) -> Self {
        CommandRoute {
            method,
            path,
            command,
            is_anonymous: false,
        }
    }

    /// The route needs no signed-in user.
    pub const fn for_anyone(self) -> Self {
        let is_anonymous = true;
        CommandRoute {
            is_anonymous,
            ..self
        }
    }
}

/// Marks a route that streams its request's body.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Upload {
    pub(crate) bytes_max: u64,
    /// A function pointer, so that only guests with such a route import `operations`.
    #[cfg(target_family = "wasm")]
    declare: fn(&str, u64),
}

impl Upload {
    /// A body of at most this size.
    pub const fn new(bytes_max: u64) -> Upload {
        Upload {
            bytes_max,
            #[cfg(target_family = "wasm")]
            declare: crate::procedure::operation::declare_upload,
        }
    }
}

impl Route {
    /// The name of the route's procedure, such as `WEB.USERS.LOGIN` for `users::login`.
    pub(crate) fn procedure(&self) -> String {
        let path = self.handler.join(".").replace("r#", "");
        format!("WEB.{}", path.to_ascii_uppercase())
    }

    pub(crate) fn is_named(&self, procedure: &str) -> bool {
        let mut parts = procedure.split('.').skip(1);
        let is_next = |name: &&str| {
            parts
                .next()
                .is_some_and(|part| crate::signature::names(name, part))
        };
        self.handler.iter().all(is_next) && parts.next().is_none()
    }
}
