//! Assembles pages from templates and fragments, at the client's node.
//!
//! The source marks a template (`content/pages.rs`), which is then stored and passed between nodes like any response. Only the
//! assembled page gets a content coding, and it has no validators and no ranges.

pub mod assemble;
mod fragments;
