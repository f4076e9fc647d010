//! The requests that a page or a function makes for its visitor. They are routed, checked and finished like a client's.

pub mod ingredients;
pub mod parent;
