//! The messages between a node and its helper. Each request gets one reply.
//!
//! A node that runs during an upgrade may meet the helper of the next release, which must still understand it.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// So many networks fit one message.
pub(crate) const NETWORKS_MAX: usize = 2_000;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Loads the program. It comes first, and its reply carries the device.
    Load,
    /// Adds the port of the socket that comes with this message.
    Listener,
    /// Follows the machine's interfaces and addresses, and keeps the filter active.
    Renew {
        prefixes: Vec<IpNet>,
    },
    Ban(Vec<IpNet>),
    Unban(Vec<IpNet>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Done,
    Renewed {
        banned_packets: u64,
    },
    /// The helper ends after this.
    Failed {
        cause: String,
    },
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Reply::*, Request::*};

    #[test]
    fn the_messages_between_two_releases_keep_their_form() {
        let networks = || vec!["192.0.2.0/24".parse().unwrap()];
        let written = json!(["192.0.2.0/24"]);
        assert_eq!(
            json!([Load, Listener, Renew { prefixes: networks() }, Ban(networks()), Unban(networks())]),
            json!(["load", "listener", { "renew": { "prefixes": written } }, { "ban": written }, { "unban": written }])
        );
        assert_eq!(
            json!([Done, Renewed { banned_packets: 7 }, Failed { cause: "why".to_owned() }]),
            json!(["done", { "renewed": { "banned_packets": 7 } }, { "failed": { "cause": "why" } }])
        );
    }
}
