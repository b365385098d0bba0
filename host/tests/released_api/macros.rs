//! Each macro turns a list of names into code that compiles only while they exist.

macro_rules! items {
    ($($($module:ident)::+ { $($item:ident)+ })+) => {
        $(const _: () = { use $($module)::+::{$($item),+}; };)+
    };
}

macro_rules! methods {
    ($($type:ty { $($method:ident)+ })+) => {
        fn _methods() { $($(let _ = <$type>::$method;)+)+ }
    };
}

/// Structs that programs can construct, and that therefore may not gain a field.
macro_rules! structs {
    ($($type:path { $($field:ident)+ })+) => {
        $(const _: () = {
            use $type as Struct;
            fn _fields(Struct { $($field: _),+ }: &Struct) {}
        };)+
    };
}

/// Structs that also have private fields.
macro_rules! open_structs {
    ($($type:path { $($field:ident)+ })+) => {
        $(const _: () = {
            use $type as Struct;
            fn _fields(value: &Struct) {
                $(let _ = &value.$field;)+
            }
        };)+
    };
}

/// Enums that programs can match, and that therefore may not gain a variant or a field.
macro_rules! enums {
    ($($type:path { $($variant:ident $(($($field:tt)*))?)* })+) => {
        $(const _: () = {
            use $type as Enum;
            fn _variants(value: &Enum) {
                match *value { $(Enum::$variant { $($($field: _),*)? } => {})* }
            }
        };)+
    };
}
