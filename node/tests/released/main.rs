//! A program that uses the released items of the library. It passes by compiling.
//!
//! `items.in` has the names of the first releases. Each later release adds a file from `generate.py`, named after its commit,
//! which also has the types. No line may be taken out. A path outside `starling` follows its type when that moves.

#![allow(dead_code, deprecated, unused_imports)]

mod list;

/// A struct literal with these fields.
macro_rules! literal {
    ($name:ident: $($field:ident)*) => {
        const _: fn() = || {
            let _ = $name { $($field: crate::any()),* };
        };
    };
}

/// The same for a table of the configuration that has gained keys since.
macro_rules! settings {
    ($name:ident: $($field:ident)*) => {
        const _: fn() = || {
            let _ = $name { $($field: crate::any(),)* ..Default::default() };
        };
    };
}

/// A match without a wildcard.
macro_rules! variants {
    ($name:ident: $($variant:ident)*) => {
        const _: fn(&$name) = |value| match value {
            $($name::$variant { .. } => {})*
        };
    };
}

macro_rules! methods {
    ($name:ident: $($method:ident)*) => {
        const _: fn() = || {
            $(let _ = $name::$method;)*
        };
    };
}

macro_rules! implements {
    ($type:ty: $($bounds:tt)+) => {{
        fn implements<Implementor: ?Sized + $($bounds)+>() {}
        implements::<$type>();
    }};
}

/// Takes a reference to exactly this type. A parameter `&T` would also take a reference to a `Box<T>` or an `Arc<T>`.
fn is<T: ?Sized>(_: *const T) {}

fn sends<T>(_: impl Future<Output = T> + Send) {}

fn any<T>() -> T {
    unreachable!("the program is only compiled")
}

include!("items.in");

#[allow(non_snake_case, non_local_definitions, clippy::all)]
mod f36359c7 {
    include!("f36359c7.in");
}

#[test]
fn a_program_that_uses_the_released_items_compiles() {}
