//! Measures what anycast clients see when nodes, PoPs and uplinks fail, drain, overload or are upgraded.
//!
//! The scenarios run under constant load on a testbed with BGP routers ([`crate::net::anycast`]).

mod clients;
mod failover;
mod fixture;
mod flood;
mod held;
mod plot;
mod probe;
mod report;
mod scenarios;

pub use self::{
    fixture::Fixture,
    report::Report,
    scenarios::{Options, Scenario},
};
