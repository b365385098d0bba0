//! The syntax of route declarations.

/// Declares the routes of one module, after their OpenAPI tag and their paths' placeholders.
///
/// ```text
/// /// The summary
/// ///
/// /// An optional description.
/// POST "/v1/services/{service}/things" needs Service(Deploy);
/// fn add_thing(service) query(AddQuery) body(NewThing) -> Thing {
///     header "Idempotency-Key" as String: "What the request header does",
///     200: "A success has the type after the arrow",
///     202 as Plan: "A response of another type",
///     404: "A failure is a `Problem`",
/// }
/// ```
///
/// `query`, `body` and `header` are optional. The example defines two items named `add_thing`: a
/// type that implements `Endpoint`, for the server, and the function
/// `add_thing(&str, &AddQuery, &NewThing) -> Request<Thing>`, for clients.
macro_rules! routes {
    (
        tag $tag:literal;
        $({$placeholder:ident} as $placeholder_type:ty: $placeholder_text:literal;)*
        $(
            $(#[doc = $doc:literal])+
            $method:ident $path:literal needs $scope:ident $(($role:ident))?;
            fn $name:ident($($segment:ident),*) $(query($query:ty))? $(body($body:ty))?
            -> $reply:ty {
                $(header $header:literal as $header_type:ty: $header_text:literal,)*
                $($status:literal $(as $other:ty)?: $text:expr,)+
            }
        )+
    ) => {
        pub(super) const ROUTES: &[&super::Route] = &[$(<$name as super::Endpoint>::ROUTE),+];

        fn describe_group(operation: &mut super::Operation<'_>) {
            operation.tag($tag);
            $(operation.segment::<$placeholder_type>(stringify!($placeholder), $placeholder_text);)*
        }

        $(
            $(#[doc = $doc])+
            #[allow(non_camel_case_types, reason = "a route has one name everywhere")]
            pub enum $name {}

            impl super::Endpoint for $name {
                const ROUTE: &'static super::Route = &super::Route {
                    name: stringify!($name),
                    method: super::Method::$method,
                    path: $path,
                    needs: super::Needs::$scope $((super::Role::$role))?,
                    describe: |operation| {
                        describe_group(operation);
                        operation.docs(&[$($doc),+]);
                        $(operation.query::<$query>();)?
                        $(operation.parameter::<$header_type>("header", $header, $header_text);)*
                        $(operation.body::<$body>();)?
                        $(routes!(@response operation, $status, $text, $reply $(, $other)?);)+
                    },
                };
                type Query = routes!(@or_unit $($query)?);
                type Body = routes!(@or_unit $($body)?);
                type Reply = $reply;
            }

            $(#[doc = $doc])+
            pub fn $name<'a>(
                $($segment: &str,)*
                $(query: &$query,)?
                $(body: &'a <$body as super::Body>::Value,)?
            ) -> super::Request<'a, $reply> {
                let path = format!($path $(, $segment = super::request::escape($segment))*);
                super::Request::new(super::Method::$method, path)
                    $(.with_query::<$query>(query))?
                    $(.with_body::<$body>(body))?
            }
        )+
    };
    (@or_unit) => { () };
    (@or_unit $type:ty) => { $type };
    (@response $operation:ident, $status:literal, $text:expr, $reply:ty) => {
        $operation.reply_or_problem::<$reply>($status, $text)
    };
    (@response $operation:ident, $status:literal, $text:expr, $reply:ty, $other:ty) => {
        $operation.response::<$other>($status, $text)
    };
}
