//! Which response of an HTTP/2 or HTTP/3 connection sends next (RFC 9218), and how much is sent before the next choice.
//!
//! | file | what it does |
//! | --- | --- |
//! | `field` | reads the value of a `Priority` field or of a PRIORITY_UPDATE frame |
//! | `scheduler` | orders the responses that have bytes to send |
//! | `buffers` | sizes the queues behind the scheduler by the connection's rate |

mod buffers;
mod field;
mod scheduler;
#[cfg(test)]
mod tests;

pub use buffers::{Path, QuicWindow, TcpBuffers};
pub use field::Priority;
pub use scheduler::Scheduler;
