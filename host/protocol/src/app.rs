//! What a web application declares in addition to its descriptor; see wit/app.wit.

pub mod additions;
#[doc(hidden)]
pub mod arguments;
#[doc(hidden)]
pub mod atomic;
#[doc(hidden)]
pub mod binding;
pub mod end_user;
pub mod evolution;
pub mod files;
#[doc(hidden)]
pub mod host_commands;
pub mod pattern;
#[doc(hidden)]
pub mod renames;
pub mod request_options;
mod schema;
pub mod sections;
pub mod sockets;

use std::collections::{BTreeMap, BTreeSet};

use self::binding::Binding;
use self::files::Files;
use self::pattern::Pattern;
use crate::descriptor::Descriptor;

const ROUTES_MAX: usize = 512;
/// The methods that a route may have. The host answers `HEAD` with the `GET` route.
const METHODS: [&str; 6] = ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
/// In place of a method, declares a route for the host's own 401, 404 and 405 under its path.
const ERROR: &str = "ERROR";
/// In place of a method, declares a `POST` route that pages of any site may submit a form to.
const CROSS_SITE_POST: &str = "CROSS_SITE_POST";
/// In place of a method, declares a route for every request at and below its path that no other
/// route or file answers. It suits a guest with a router of its own.
const ANY: &str = "ANY";
/// Like [`ANY`], but the route also does its own CORS.
const CROSS_SITE_ANY: &str = "CROSS_SITE_ANY";
/// In place of a method, declares a route that accepts WebSockets.
const SOCKET: &str = "SOCKET";

/// Who may call a command or a procedure, from the fewest callers to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// Timers, messages, procedures and routes.
    Internal,
    /// Also clients of the RESP and admin ports.
    #[default]
    Trusted,
    /// Also signed-in users of the web listener.
    Public,
    /// Also anybody who reaches the web listener.
    Anonymous,
}

/// The access rules of a command or a procedure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Who may call it.
    pub visibility: Visibility,
    /// Whether its arguments must be kept out of logs.
    pub is_sensitive: bool,
}

/// Hands HTTP requests to a procedure or a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The HTTP method.
    pub method: String,
    /// The path, relative to the service's mount.
    pub path: Pattern,
    /// The name of the procedure or the command.
    pub procedure: String,
    /// Where a command's arguments come from. [`Manifest::finish`] sets it.
    pub binding: Option<Binding>,
    /// Whether a request needs no signed-in user.
    pub is_anonymous: bool,
    /// Whether a page of any origin may send the request.
    pub is_cross_site: bool,
}

impl Route {
    /// A route as a guest has declared it.
    pub fn new(method: &str, path: Pattern, procedure: String, is_anonymous: bool) -> Route {
        let (method, is_cross_site) = match method {
            CROSS_SITE_POST => ("POST", true),
            CROSS_SITE_ANY => (ANY, true),
            _ => (method, false),
        };
        Route {
            method: method.to_owned(),
            path,
            procedure,
            binding: None,
            is_anonymous,
            is_cross_site,
        }
    }

    /// Whether it shapes the host's refusals instead of answering a method.
    pub fn is_for_errors(&self) -> bool {
        self.method == ERROR
    }

    /// Whether it takes all methods, at and below its path.
    pub fn is_catch_all(&self) -> bool {
        self.method == ANY
    }

    /// Whether it accepts WebSockets.
    pub fn is_socket(&self) -> bool {
        self.method == SOCKET
    }

    /// Whether it answers preflight requests and sets the CORS headers, in place of the host.
    pub fn has_own_cors(&self) -> bool {
        self.is_cross_site && self.is_catch_all()
    }
}

/// The declarations of one guest. It is empty for a guest that is not a web application.
#[derive(Debug, Default)]
pub struct Manifest {
    /// The entries of the descriptor that are procedures rather than commands.
    pub procedures: BTreeSet<String>,
    /// The access rules, by name.
    pub policies: BTreeMap<String, Policy>,
    /// The routes. After [`Manifest::finish`], a more specific route comes first.
    pub routes: Vec<Route>,
    /// The routes for the host's refusals, which [`Manifest::finish`] takes out of `routes`.
    pub error_routes: Vec<Route>,
    /// Whether the guest imports `operations`, so that its procedures may fetch and stream.
    pub has_operations: bool,
    /// Whether the guest reports the inputs that it uses, so that its results may be cached.
    pub reports_usage: bool,
    /// The handlers that stream their request's body, with its maximum size.
    pub uploads: BTreeMap<String, u64>,
    /// The static files.
    pub files: Files,
    /// The HTTP status of each error code.
    pub statuses: BTreeMap<String, u16>,
    /// The entries of the descriptor that start a workflow, with their retention in milliseconds.
    pub workflows: BTreeMap<String, u64>,
    /// The types of calls and routes, by the name of their command or procedure.
    pub signatures: BTreeMap<String, Signature>,
    /// The named types to which those refer.
    pub definitions: BTreeMap<String, serde_json::Value>,
    /// The declared tables, by name.
    pub tables: BTreeMap<String, Table>,
}

/// The declaration of a table.
#[derive(Debug)]
pub struct Table {
    /// The JSON Schema of its records.
    pub record: serde_json::Value,
    /// The names of its indexes, including the shared ones.
    pub indexes: Vec<String>,
}

impl Table {
    /// The name, the stored name and the default of each field of its records.
    #[doc(hidden)]
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str, Option<&serde_json::Value>)> {
        let root = &self.record;
        // An SDK may describe the record by a reference, and wrap that in a union of one type.
        let inner = std::iter::successors(Some(root), |schema| match schema.get("anyOf") {
            Some(variants) => variants.get(0).filter(|_| variants.get(1).is_none()),
            None => root.pointer(schema.get("$ref")?.as_str()?.strip_prefix('#')?),
        });
        let fields = inner
            .take(4)
            .find_map(|schema| schema.get("properties")?.as_object());
        fields.into_iter().flatten().map(|(name, field)| {
            let stored = schema::stored_name(root.get(schema::RENAMED), name);
            (name.as_str(), stored, field.get("default"))
        })
    }
}

/// The types of a call, as JSON Schemas; see wit/signatures.wit.
#[derive(Clone, Debug)]
pub struct Signature {
    /// The name and the type of each argument.
    pub parameters: Vec<(String, serde_json::Value)>,
    /// The type of the reply.
    pub reply: serde_json::Value,
}

impl Signature {
    /// Whether each parameter has several types, as an optional one does.
    pub fn unions(&self) -> impl Iterator<Item = bool> {
        self.parameters.iter().map(|(_, schema)| {
            let has_list = |name| schema.get(name).is_some_and(serde_json::Value::is_array);
            has_list("type") || has_list("anyOf")
        })
    }
}

impl Manifest {
    /// Whether the guest declares a workflow.
    pub fn has_workflows(&self) -> bool {
        !self.workflows.is_empty()
    }

    /// Whether a route accepts WebSockets.
    pub fn has_sockets(&self) -> bool {
        self.routes.iter().any(Route::is_socket)
    }

    /// The access rules of a command or a procedure.
    pub fn policy(&self, name: &str) -> Policy {
        self.policies.get(name).copied().unwrap_or_default()
    }

    /// Whether the guest has anything for the web listener.
    pub fn faces_web(&self) -> bool {
        let is_public = |policy: &Policy| policy.visibility >= Visibility::Public;
        !self.routes.is_empty() || !self.files.is_empty() || self.policies.values().any(is_public)
    }

    /// Orders the routes and validates the declarations.
    ///
    /// # Errors
    /// Says which declaration is invalid.
    pub fn finish(mut self, descriptor: &Descriptor) -> Result<Manifest, String> {
        let is_declared = |name: &&String| descriptor.commands.iter().any(|one| one.name == **name);
        if let Some(name) = self.policies.keys().find(|name| !is_declared(name)) {
            return Err(format!(
                "a visibility is given for {name:?}, but no command or procedure has this name"
            ));
        }
        let mut statuses = self.statuses.iter();
        if let Some((code, status)) = statuses.find(|(_, status)| !(400..600).contains(*status)) {
            return Err(format!(
                "the error {code:?} has the HTTP status {status}; use one from 400 to 599"
            ));
        }
        let has_route = |name: &String| self.routes.iter().any(|one| one.procedure == *name);
        if let Some(name) = self.uploads.keys().find(|name| !has_route(name)) {
            return Err(format!("{name:?} takes uploads, but handles no route"));
        }
        if self.routes.len() > ROUTES_MAX {
            return Err(format!("a guest may have at most {ROUTES_MAX} routes"));
        }
        self.routes.sort_by(|a, b| a.path.precedence(&b.path));
        let (mut seen, mut routes) = (BTreeSet::new(), std::mem::take(&mut self.routes));
        let invalid =
            |route: &Route, why| format!("the route {:?} {} {why}", route.method, route.path);
        for route in &mut routes {
            route.binding = (self.bind(route, descriptor)).map_err(|why| invalid(route, why))?;
        }
        let mut repeated = routes.iter();
        if let Some(route) = repeated.find(|one| !seen.insert((&one.method, one.path.shape()))) {
            return Err(invalid(route, "is declared twice".into()));
        }
        (self.error_routes, self.routes) = routes.into_iter().partition(Route::is_for_errors);
        Ok(self)
    }

    /// Validates a route, and returns its binding if it leads to a command.
    fn bind(&self, route: &Route, descriptor: &Descriptor) -> Result<Option<Binding>, String> {
        let is_special = route.is_for_errors() || route.is_catch_all() || route.is_socket();
        if !METHODS.contains(&route.method.as_str()) && !is_special {
            return Err(format!("needs one of the methods {}", METHODS.join(", ")));
        }
        if self.procedures.contains(&route.procedure) {
            return Ok(None);
        }
        let mut commands = descriptor.commands.iter();
        match commands.find(|one| one.name == route.procedure && !is_special) {
            Some(spec) => Binding::of(route, spec, self).map(Some),
            None => Err(format!("names the unknown procedure {:?}", route.procedure)),
        }
    }
}
