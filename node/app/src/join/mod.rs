//! How a machine becomes a node of a mesh, and stays one.
//!
//! ```text
//! machine                                   signer (a node that holds the cluster key)
//!    │── TLS between the two node keys ──────────│
//!    │◄─ the cluster key's signature of both ids │   the machine checks it with the key in its token
//!    │── the token's secret and its names ──────►│   the signer commits the use of the invite
//!    │◄─ ticket, cluster secret, configuration ──│
//! ```
//!
//! The machine sends nothing before the signature. That signature holds for one pair of TLS keys, so a node in the middle
//! cannot relay it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `protocol` | the messages, and the side of the machine that asks |
//! | `signer` | admits machines and renews their tickets |
//! | `renewal` | renews this node's ticket |
//! | `membership` | the files that a member keeps in its data directory |
//! | `config_file` | the configuration file of a new member |

pub mod config_file;
mod membership;
mod protocol;
mod renewal;
mod signer;
#[cfg(test)]
mod tests;

pub use self::{
    membership::{KEY_FILE, Member, Membership, PUBLIC_FILE, SECRET_FILE},
    protocol::{ClusterKey, Request, ask},
};
pub(crate) use self::{
    renewal::Renewal,
    signer::{Counters, Signer},
};
