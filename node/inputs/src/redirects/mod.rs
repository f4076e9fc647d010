//! Redirects as the entries of a list.

pub mod entry;
mod reading;

use std::collections::HashMap;

pub use self::{
    entry::{Options, Redirect, is_entry, is_source, source_in, spell_source},
    reading::{is_table, read},
};

/// The most redirects in all lists of a mesh.
pub const COUNT_MAX: usize = 500_000;

/// The limit on the length of their lines.
pub const TEXT_BYTES_MAX: usize = 32 << 20;

/// Refuses the lines of two different redirects of one source. Returns a warning if targets lead back to a source.
pub fn check(redirects: &[&str]) -> Result<Option<String>, String> {
    let mut positions = HashMap::with_capacity(redirects.len());
    for (position, redirect) in redirects.iter().enumerate() {
        if let Some(other) = positions.insert(source_in(redirect), position)
            && redirects[other] != *redirect
        {
            return Err(format!("`{}` and `{redirect}` have the same source: remove one", redirects[other]));
        }
    }

    let mut reached_from = vec![None; redirects.len()];
    for start in 0..redirects.len() {
        let mut position = start;
        while reached_from[position].is_none() {
            reached_from[position] = Some(start);
            let target = redirects[position].split(' ').nth(1).unwrap_or_default();
            let Some(&next) = positions.get(target) else { break };
            if reached_from[next] == Some(start) {
                return Ok(Some(format!("the redirects from {} form a loop", source_in(redirects[next]))));
            }
            position = next;
        }
    }
    Ok(None)
}
