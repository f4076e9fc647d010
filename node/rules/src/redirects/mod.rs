//! Finds the redirect of a list that a request gets. `starling_inputs::redirects` reads them.

mod lookup;
#[cfg(test)]
mod tests;

pub use starling_inputs::redirects::{
    COUNT_MAX, Options, Redirect, TEXT_BYTES_MAX, check, is_entry, is_source, is_table, read, source_in,
    spell_source,
};

pub(crate) use self::lookup::Found;
pub use self::lookup::{Redirects, Segment};

/// The level of rules that a node needs for them.
pub const LEVEL: u8 = 3;
