//! The declaration of configuration keys.
//!
//! A key is one field in a [`settings!`](crate::settings!) block, beside the code that uses it. The struct's `Default`, the
//! key in the file, `--set`, the environment variable and the row in `docs/reference/configuration.md` all follow from that field.
//!
//! ```
//! use std::time::Duration;
//!
//! starling_proto::settings! {
//!     /// This text introduces the section in the reference.
//!     #[derive(Debug)]
//!     pub struct Limits {
//!         /// The node refuses a larger request body.
//!         body_bytes_max: u64 = bytes(1..).default("64MiB"),
//!         /// The node closes a connection that is idle for this long.
//!         idle_timeout as "idle_timeout_ms": Duration = duration().default("75s"),
//!         /// This field is not a key.
//!         backlog: u32 = internal(|| 1024),
//!     }
//! }
//! assert_eq!(Limits::default().body_bytes_max, 64 << 20);
//! ```
//!
//! - The key has the field's name unless `as` gives a path. A path that begins with `/` starts at the top of the file.
//! - The right side is a [`Field`]. The functions of [`formats`] and [`fields`] are in scope there.
//! - A new key of a service or a rule ends in [`.since(LEVEL)`](Field::since).
//! - `then Self::check;` after a struct names a `fn(&mut Self, &Section)` for rules that span several keys.

pub mod fields;
mod format;
pub mod formats;
pub mod released;
mod section;
pub mod units;

pub use self::{
    fields::{Field, Flag, Key, Shape},
    format::Format,
    section::{Content, Entry, Reader, Section, Source, Value, join, steps},
};

/// A struct that [`settings!`](crate::settings!) declares.
pub trait Declared: Default + 'static {
    /// The struct's doc comment.
    const DOC: &str;

    /// Reports each invalid value and goes on with its default, so that one run finds all problems.
    fn read(section: &Section<'_>) -> Self;

    /// Appends the keys that the struct has when it is read at `path`.
    fn describe(path: &str, keys: &mut Vec<Key>);
}

/// Declares structs whose fields are configuration keys. The [module](mod@crate::settings) explains the syntax.
#[macro_export]
macro_rules! settings {
    ($(
        $(#[doc = $doc:literal])+
        #[derive($($derive:path),*)]
        $vis:vis struct $name:ident {
            $($(#[doc = $field_doc:literal])* $field:ident $(as $key:literal)?: $type:ty = $declaration:expr,)*
        }
        $(then $check:path;)?
    )+) => {$(
        $(#[doc = $doc])+
        #[derive($($derive),*)]
        $vis struct $name {
            $($(#[doc = $field_doc])* pub $field: $type,)*
        }

        const _: () = {
            struct Fields {
                $($field: $crate::settings::Field<$type>,)*
            }

            static FIELDS: std::sync::LazyLock<Fields> = std::sync::LazyLock::new(|| {
                #[allow(unused_imports)]
                use $crate::settings::{fields::*, formats::*};
                Fields {$(
                    $field: $declaration.named([$($key,)? stringify!($field)][0], concat!($($field_doc, "\n"),*)),
                )*}
            });

            impl Default for $name {
                fn default() -> Self {
                    Self { $($field: FIELDS.$field.default_value(),)* }
                }
            }

            impl $crate::settings::Declared for $name {
                const DOC: &str = concat!($($doc, "\n"),+);

                #[allow(unused_mut, clippy::let_and_return)]
                fn read(section: &$crate::settings::Section<'_>) -> Self {
                    let mut settings = Self { $($field: FIELDS.$field.read(section),)* };
                    $($check(&mut settings, section);)?
                    settings
                }

                fn describe(path: &str, keys: &mut Vec<$crate::settings::Key>) {
                    $(FIELDS.$field.describe(path, keys);)*
                }
            }
        };
    )+};
}
