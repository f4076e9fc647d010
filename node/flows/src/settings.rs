//! The keys of `[flows]`.

use std::path::PathBuf;

starling_proto::settings! {
    /// With `anycast.prefixes`, nodes [pass on the packets](moved-connections.md) of connections that a change of routes has
    /// moved.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The node passes packets on, and takes those of its own connections. With `false`, a moved connection breaks.
        enabled: bool = boolean().default(true),
        /// Searches for TCP connections that no node has may cause this many bytes a second between this node and the
        /// others.
        search_rate: u64 = bytes(16 << 10..=1 << 30).default("1MiB"),
        /// The kernel [drops the packets](moved-connections.md#dropping-banned-addresses) that the addresses of this
        /// [list](lists.md) send to the client listeners. It works without anycast too.
        drop_list: Option<String> = text().optional(),
        /// The [helper](moved-connections.md#the-helper) that loads the kernel's part listens on this Unix socket.
        helper: PathBuf = file().default("/run/starling-filter.sock"),
    }
}
