//! The tools and the state with which the edge makes content from what the origin sent.

pub(crate) mod bodies;
pub(crate) mod pages;
pub(crate) mod templates;
pub(crate) mod variants;
pub(crate) mod work;
