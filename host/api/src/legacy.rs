//! Successors of released types, which cannot gain fields.

/// Defines a released query, and a successor with the same fields and some more. Routes declare the
/// successor. `#[serde(flatten)]` is no substitute: it cannot read numbers from a query string.
macro_rules! with_successor {
    (
        $(#[doc = $released_doc:literal])+
        #[derive $derives:tt]
        #[into_params $params:tt]
        #[serde $serde:tt]
        pub struct $released:ident { $($(#[$meta:meta])* pub $field:ident: $type:ty,)+ }

        $(#[doc = $doc:literal])+
        pub struct $successor:ident { .., $($added:tt)+ }
    ) => {
        $(#[doc = $released_doc])+
        #[derive $derives]
        #[into_params $params]
        #[serde $serde]
        pub struct $released { $($(#[$meta])* pub $field: $type,)+ }

        $(#[doc = $doc])+
        #[doc(hidden)]
        #[derive $derives]
        #[into_params $params]
        #[serde $serde]
        pub struct $successor { $($(#[$meta])* pub $field: $type,)+ $($added)+ }

        impl From<$released> for $successor {
            fn from(released: $released) -> Self {
                Self { $($field: released.$field,)+ ..Self::default() }
            }
        }

        impl From<$successor> for $released {
            fn from(successor: $successor) -> Self {
                Self { $($field: successor.$field,)+ }
            }
        }
    };
}

pub(crate) use with_successor;
