//! Measures what anycast clients see when nodes, PoPs and uplinks fail, drain, overload or are upgraded.
//!
//! The scenarios run under constant load on a testbed with BGP routers ([`crate::net::anycast`]).

mod clients;
mod landing;
mod plot;
mod probe;
mod scenes;
mod stage;
mod told;

pub use self::{
    scenes::{Scene, Size},
    stage::Stage,
    told::Told,
};
