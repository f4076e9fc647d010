//! A program that uses the released items of the library. It passes by compiling.
//!
//! `items.in` has a module for each public one. A release adds its new items there, and no line may be taken out.

#![allow(dead_code, deprecated, unused_imports)]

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

fn any<T>() -> T {
    unreachable!("the program is only compiled")
}

include!("items.in");

#[test]
fn a_program_that_uses_the_released_items_compiles() {}
