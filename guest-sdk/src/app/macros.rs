//! The macros that declare an application; [`mod@crate::app`] has an example of them all.

/// Defines and exports a strong service that consists of an [`App`](crate::app::App).
///
/// ```text
/// app! {
///     pub struct Shop as "shop" = App::new().entities(&[Cart::COMMANDS]).routes(ROUTES);
/// }
/// ```
///
/// Further constants of [`Vnode`](crate::Vnode) may follow. With `const SCHEMA`, also write
/// `export migration;` before them, and implement [`Migrate`](crate::Migrate).
#[macro_export]
macro_rules! app {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident as $service:literal = $app:expr;
        $(export $($export:ident),+;)?
        $(const $constant:ident: $type:ty = $value:expr;)*
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Default)]
        $visibility struct $name;

        impl $crate::Vnode for $name {
            const NAME: &'static str = $service;
            const CONSISTENCY: $crate::Consistency = $crate::Consistency::Strong;
            const APP: $crate::app::App = $app;
            const IS_ONLY_APP: bool = true;
            const COMMANDS: &'static [$crate::CommandSpec] = {
                const ALL: &$crate::app::SpecTable = &<$name as $crate::Vnode>::APP.specs();
                ALL.as_slice()
            };
            $(const $constant: $type = $value;)*

            fn handle(&mut self, command: &$crate::Command) -> $crate::Result<$crate::Reply> {
                Self::APP.dispatch(command)
            }
        }

        $crate::export!($name, app $($(, $export)+)?);
    };
}

/// Defines a type of entity and its commands.
///
/// ```text
/// entity! {
///     /// One user's cart.
///     #[key = "cart:"]
///     pub struct Cart(pub u64);
///
///     impl Cart {
///         /// Add an item, and count the items
///         #[write(internal)]
///         fn add(&self, item: Item) -> Result<u64> { … }
///     }
/// }
/// ```
///
/// The entity's key is the prefix and its id, such as `cart:7`. The id is any type with `Display`
/// and `FromStr`; a struct without a field is a single entity. The command above is `ADD key item`.
/// With `#[namespace = "cart"]` after the key it is `CART_ADD`, so another type of entity may have
/// a method of the same name.
///
/// Each method needs a doc comment, and `#[read]` or `#[write]`. The options of
/// [`Policy`](crate::app::Policy) follow in parentheses. Parameters and results are any types that
/// serde can serialize and deserialize. A client may leave out the `Option`s at the end.
///
/// **Calling the method does not run its body**, but returns a
/// [`Pending`](crate::procedure::Pending) call. A procedure awaits that, and a command sends it as
/// a message. Put code that commands share into an ordinary `impl` block.
#[macro_export]
macro_rules! entity {
    (
        $(#[doc = $about:literal])*
        #[key = $prefix:literal]
        $(#[namespace = $namespace:literal])?
        $visibility:vis struct $entity:ident $(($field:vis $id:ty))?;

        impl $same:ident {$(
            #[doc = $summary:literal]
            $(#[doc = $more:literal])*
            $(#[read $(($($read:ident),*))?])?
            $(#[write $(($($write:ident),*))?])?
            fn $name:ident(&$this:ident $(, $arg:ident: $type:ty)* $(,)?) -> $result:ty $body:block
        )+}
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, Debug, PartialEq)]
        $visibility struct $entity $(($field $id))?;

        $crate::entity!(@key $entity, $prefix $(, $id)?);

        const _: () = {
            use $crate::app::{Commands, Entity, Policy, values};
            use $crate::args::Count;
            use $crate::signature::{Parameter, Text, with_words};

            const __COMMAND_PREFIX: &str = concat!($($namespace, "_")?);

            trait Bodies {
                $(fn $name(&self $(, $arg: $type)*) -> $result;)+
            }

            impl Bodies for $entity {
                $(fn $name(&$this $(, $arg: $type)*) -> $result $body)+
            }

            impl $same {
                /// The entity's commands, for `App::entities`.
                $visibility const COMMANDS: Commands = Commands {
                    specs: &[$({
                        const PARAMETERS: &[Parameter] = &[
                            Parameter { name: "key", count: Count::One, is_key: true },
                            $(Parameter { name: stringify!($arg), count: Count::One, is_key: false },)*
                        ];
                        const SYNTAX: &Text = &Text::syntax(PARAMETERS);
                        let spec = $crate::entity!(
                            @spec $name $(read [$($($read)*)?])? $(write [$($($write)*)?])?
                        );
                        let optional = $crate::count_optional!($($type),*);
                        with_words(spec, PARAMETERS)
                            .arity($crate::app::types::arity(PARAMETERS.len(), optional))
                            .syntax(SYNTAX.as_str())
                            .summary($summary.trim_ascii())
                    }),+],
                    policies: &[$(
                        Policy::of($crate::entity!(@command $name)) $($($(.$read())*)?)? $($($(.$write())*)?)?
                            .typed($crate::describe_types!(
                                [$prefix, <$entity as Entity>::KEY_EXAMPLE]
                                ($($arg: $type),*) -> <$result as values::Returns>::Value
                            ))
                    ),+],
                    handlers: &[$(|command| {
                        let entity: $entity = $crate::app::entity_of(command)?;
                        let _args = &mut command.rest(2).iter().copied();
                        $(let $arg = values::decode_argument(stringify!($arg), _args.next())?;)*
                        if _args.next().is_some() {
                            return Err(command.wrong_arity());
                        }
                        let value = Bodies::$name(&entity $(, $arg)*)?;
                        values::encode_reply(&value, Policy::of("") $($($(.$read())*)?)? $($($(.$write())*)?)?)
                    }),+],
                    tables: &[],
                };

                $(
                    #[doc = $summary]
                    $(#[doc = $more])*
                    #[allow(dead_code, reason = "a command may be called only by clients")]
                    $visibility fn $name(
                        &self $(, $arg: impl values::Argument<$type>)*
                    ) -> $crate::procedure::Pending<<$result as values::Returns>::Value> {
                        let args = [$(values::Argument::<$type>::encode(&$arg)),*];
                        $crate::app::stub::<$result, _>($crate::entity!(@command $name), Entity::key(self), args)
                    }
                )+
            }
        };
    };
    (@key $entity:ident, $prefix:literal) => {
        impl $crate::app::Entity for $entity {
            const KEY_EXAMPLE: &'static str = $prefix;

            fn key(&self) -> String {
                $prefix.into()
            }

            fn from_key(key: &str) -> Option<Self> {
                (key == $prefix).then_some($entity)
            }
        }
    };
    (@key $entity:ident, $prefix:literal, $id:ty) => {
        impl $crate::app::Entity for $entity {
            const KEY_EXAMPLE: &'static str = concat!($prefix, "ID");

            fn key(&self) -> String {
                format!("{}{}", $prefix, self.0)
            }

            fn from_key(key: &str) -> Option<Self> {
                key.strip_prefix($prefix)?.parse().ok().map($entity)
            }
        }
    };
    (@name $name:ident) => {{
        const NAME: &$crate::signature::Text = &$crate::signature::Text::name(stringify!($name));
        NAME.as_str()
    }};
    (@command $name:ident) => {{
        const NAME: &$crate::signature::Text =
            &$crate::signature::Text::prefixed_name(__COMMAND_PREFIX, stringify!($name));
        NAME.as_str()
    }};
    (@spec $name:ident $kind:ident [$($option:ident)*]) => {
        $crate::$kind($crate::entity!(@command $name))
    };
    (@spec $($other:tt)*) => {
        compile_error!("a command needs either #[read] or #[write] after its doc comment")
    };
    ($($other:tt)*) => {
        compile_error!(
            "write `#[key = \"cart:\"] struct Cart(u64);`, and then `impl Cart { … }` with each \
             command as `/// Summary`, `#[write]` and `fn name(&self, arg: Type) -> Result<Type>`, \
             without `pub` or `mut`"
        );
    };
}

/// Defines procedures that clients call like commands, and a constant that lists them for
/// [`App::procedures`](crate::app::App::procedures).
///
/// ```text
/// procedures! {
///     const PROCEDURES;
///
///     /// Count the items of two carts
///     #[procedure(public)]
///     async fn total(one: u64, other: u64) -> Result<u64> {
///         let (one, other) = join(Cart(one).count(), Cart(other).count()).await?;
///         Ok(one + other)
///     }
/// }
/// ```
///
/// The options are those of [`Policy`](crate::app::Policy). Each procedure is also an ordinary
/// function, which routes and other procedures can call.
#[macro_export]
macro_rules! procedures {
    (
        $visibility:vis const $list:ident;
        $(
            #[doc = $summary:literal]
            $(#[doc = $more:literal])*
            #[procedure $(($($option:ident),*))?]
            $scope:vis async fn $name:ident($($arg:ident: $type:ty),* $(,)?) -> $result:ty $body:block
        )+
    ) => {
        /// The procedures of this module, for `App::procedures`.
        $visibility const $list: &[$crate::app::Procedure] = &[$({
            use $crate::app::{Policy, values};

            const POLICY: Policy = Policy::of($crate::entity!(@name $name)) $($(.$option())*)?;
            $crate::app::Procedure {
                policy: POLICY.typed($crate::describe_types!(
                    ($($arg: $type),*) -> <$result as values::Returns>::Value
                )),
                summary: $summary.trim_ascii(),
                parameters: &[$(stringify!($arg)),*],
                optional: $crate::count_optional!($($type),*),
                run: |args| Box::pin(async move {
                    let _args = &mut args.iter().map(Vec::as_slice);
                    let running = $name($(values::decode_argument(stringify!($arg), _args.next())?),*);
                    values::encode_reply(&running.await?, POLICY)
                }),
            }
        }),+];

        $(
            #[doc = $summary]
            $(#[doc = $more])*
            $scope async fn $name($($arg: $type),*) -> $result $body
        )+
    };
    ($($other:tt)*) => {
        compile_error!(
            "write `const PROCEDURES;`, and then each procedure as `/// Summary`, `#[procedure]` \
             and `async fn name(arg: Type) -> Result<Type> { … }`"
        );
    };
}

/// Defines [workflows](mod@crate::workflow), and a constant that lists them for
/// [`App::workflows`](crate::app::App::workflows).
///
/// ```text
/// workflows! {
///     const WORKFLOWS;
///
///     /// Reserve an item and ship it
///     #[workflow(internal)]
///     #[retention = Duration::from_secs(3600)]
///     async fn checkout(id: String, item: String) -> Result<u64> { … }
/// }
/// ```
///
/// The first parameter is the workflow's id, which is unique in the service. The options are those
/// of [`Policy`](crate::app::Policy), except `sensitive`. A finished workflow is kept for its
/// `retention`, which is a week by default.
///
/// **Calling the function does not run its body**, but returns the
/// [`Pending`](crate::procedure::Pending) call that starts the workflow. Its result is false if the
/// id was in use. A procedure awaits that call, and a command sends it.
#[macro_export]
macro_rules! workflows {
    (
        $visibility:vis const $list:ident;
        $(
            #[doc = $summary:literal]
            $(#[doc = $more:literal])*
            #[workflow $(($($option:ident),*))?]
            $(#[retention = $retention:expr])?
            $scope:vis async fn $name:ident($id:ident: String $(, $arg:ident: $type:ty)* $(,)?)
                -> $result:ty $body:block
        )+
    ) => {
        /// The workflows of this module, for `App::workflows`.
        $visibility const $list: &[$crate::app::Workflow] = &[$({
            use $crate::app::{Policy, values};

            async fn body($id: String $(, $arg: $type)*) -> $result $body

            $crate::app::Workflow {
                procedure: $crate::app::Procedure {
                    policy: Policy::of($crate::entity!(@name $name)) $($(.$option())*)?
                        .typed($crate::describe_types!((id: String $(, $arg: $type)*) -> bool)),
                    summary: $summary.trim_ascii(),
                    parameters: &["id" $(, stringify!($arg))*],
                    optional: $crate::count_optional!($($type),*),
                    run: |args| Box::pin(async move {
                        let args = &mut args.iter().map(Vec::as_slice);
                        let running = body(
                            values::decode_argument("id", args.next())?
                            $(, values::decode_argument(stringify!($arg), args.next())?)*
                        );
                        Ok($crate::workflow::encode_result(&running.await?))
                    }),
                },
                retention: [$($retention,)? ::std::time::Duration::from_secs(7 * 86_400)][0],
                result: |generator| {
                    #[allow(unused_imports, reason = "each type needs only one of the traits")]
                    use $crate::app::types::{Known as _, Of, Unknown as _};
                    let result = Of::returned_by(|($id, $($arg,)*)| body($id $(, $arg)*));
                    (Vec::new(), (&&result).schema(generator))
                },
            }
        }),+];

        $(
            #[doc = $summary]
            $(#[doc = $more])*
            #[allow(dead_code, reason = "a workflow may be started only by clients")]
            $scope fn $name(
                id: impl Into<String> $(, $arg: impl $crate::app::values::Argument<$type>)*
            ) -> $crate::procedure::Pending<bool> {
                let args = [$($crate::app::values::Argument::<$type>::encode(&$arg)),*];
                $crate::app::stub::<$crate::Result<bool>, _>($crate::entity!(@name $name), id.into(), args)
            }
        )+
    };
    ($($other:tt)*) => {
        compile_error!(
            "write `const WORKFLOWS;`, and then each workflow as `/// Summary`, `#[workflow]` \
             and `async fn name(id: String, arg: Type) -> Result<Type> { … }`"
        );
    };
}

/// Lists routes for [`App::routes`](crate::app::App::routes).
///
/// ```text
/// routes![
///     POST "/login" => users::login for anyone,
///     GET "/carts/{id}" (=> Cart) => carts::show,
///     PUT "/carts/{id}" (Item => Cart) => carts::add,
///     GET "/carts" (?Filter => Vec<Cart>) => carts::list,
///     GET "/files/{*path}" => download,
///     PUT "/files/{*path}" [upload 1 << 30] => store,
/// ]
/// ```
///
/// A route needs a signed-in user unless it is `for anyone`. A handler is an
/// `async fn(Request) -> Result<Response>`. Metrics and rollouts know `users::login` as the
/// procedure `WEB.USERS.LOGIN`, a name that must not exceed 32 characters. The types in
/// parentheses describe the JSON bodies of the request and the response for OpenAPI. Before them,
/// `?Filter` names the struct that the handler passes to [`query`](crate::web::Request::query),
/// as in `(?Filter)` or `(?Filter, Item => Cart)`. It must derive `JsonSchema`.
/// `[upload LIMIT]` leaves the body to [`into_upload`](crate::web::Request::into_upload).
///
/// Three words may stand in place of a method. `SOCKET` accepts [WebSockets](crate::sockets).
/// `CROSS_SITE_POST` also accepts forms from other sites.
/// `ERROR` answers in place of the host's 401, 404 and 405 at and below its path; its request has the
/// parameters `status`, `code`, `message` and `request_id`, and no user or body.
#[macro_export]
macro_rules! routes {
    ($($method:ident $path:literal $([upload $max:expr])? $(($($types:tt)*))? => $($handler:ident)::+ $(for $who:ident)?),* $(,)?) => {
        &[$($crate::app::Route {
            method: stringify!($method),
            path: $path,
            handler: &[$(stringify!($handler)),+],
            is_anonymous: $crate::routes!(@for $($who)?),
            run: |request| Box::pin($($handler)::+(request)),
            upload: $crate::routes!(@upload $($max)?),
            types: $crate::routes!(@types $($($types)*)?),
        }),*]
    };
    (@upload) => { None };
    (@upload $max:expr) => { Some($crate::app::Upload::new($max)) };
    (@types) => { None };
    (@types ?$query:ty) => { $crate::routes!(@types ?$query => $crate::web::Response) };
    (@types ?$query:ty => $reply:ty) => { $crate::routes!(@query $query, () -> $reply) };
    (@types ?$query:ty, $body:ty => $reply:ty) => {
        $crate::routes!(@query $query, (body: $body) -> $reply)
    };
    (@query $query:ty, $($rest:tt)*) => {
        Some(|generator| {
            $crate::app::types::with_query::<$query>(generator, $crate::describe_types!($($rest)*))
        })
    };
    (@types => $reply:ty) => { Some($crate::describe_types!(() -> $reply)) };
    (@types $body:ty => $reply:ty) => { Some($crate::describe_types!((body: $body) -> $reply)) };
    (@for) => { false };
    (@for anyone) => { true };
    (@for $other:ident) => { compile_error!("write `for anyone`, or nothing to require a signed-in user") };
}
