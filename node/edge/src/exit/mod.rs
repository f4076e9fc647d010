//! The one exit of all responses, to clients, pages and functions, whether stored, fetched or made here.

pub mod context;
pub mod cookies;
pub mod debug;
mod error_page;
mod finish;
mod redirect;
