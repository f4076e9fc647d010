//! The keys of `[flows]`.

use std::path::PathBuf;

starling_proto::settings! {
    /// With `anycast.prefixes`, nodes [pass on the packets](moved-connections.md) of connections that a change of routes has
    /// moved.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The node passes on packets of other nodes' connections, and accepts the packets that they pass to
        /// it. With `false`, a moved connection breaks.
        enabled: bool = boolean().default(true),
        /// For a TCP packet of an unknown connection, the node asks the other nodes which of them has it.
        /// Searches that find nothing may use this many bytes a second.
        search_rate: u64 = bytes(16 << 10..=1 << 30).default("1MiB"),
        /// The kernel [drops the packets](moved-connections.md#dropping-banned-addresses) that the addresses of this
        /// [list](lists.md) send to the client listeners. It works without anycast too.
        drop_list: Option<String> = text().optional(),
        /// The [helper](moved-connections.md#the-helper) that loads the eBPF program listens on this Unix
        /// socket.
        helper: PathBuf = file().default("/run/starling-filter.sock"),
    }
}
