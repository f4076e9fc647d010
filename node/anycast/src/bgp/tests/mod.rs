//! Tests of BGP and BFD sessions on loopback.

mod bfd;
mod session;
