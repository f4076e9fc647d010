//! What is counted.

starling_base::counters! {
    /// The counters of passed and dropped packets.
    pub struct Counters {}

    /// Packets of moved connections that this node has `passed` to their owner, or `received` as the owner. No node has the
    /// connection of an `unclaimed` one. A `dropped` one exceeded a limit.
    counter starling_flows_packets {
        tcp_passed(protocol = "tcp", event = "passed"),
        tcp_received(protocol = "tcp", event = "received"),
        tcp_unclaimed(protocol = "tcp", event = "unclaimed"),
        tcp_dropped(protocol = "tcp", event = "dropped"),
        quic_passed(protocol = "quic", event = "passed"),
        quic_received(protocol = "quic", event = "received"),
        quic_unclaimed(protocol = "quic", event = "unclaimed"),
        quic_dropped(protocol = "quic", event = "dropped"),
    }
    /// TCP connections of other nodes whose packets this node has lately passed on.
    gauge starling_flows_connections { connections }
    /// Bytes of this node's questions for the owners of connections, and of their answers.
    counter starling_flows_search_bytes { search_bytes }
    /// Networks of `flows.drop_list` that the kernel drops.
    gauge starling_flows_banned_networks { banned_networks }
    /// Packets of those networks that the kernel has dropped.
    counter starling_flows_banned_packets { banned_packets }
}
