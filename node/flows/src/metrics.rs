//! What is counted.

starling_base::counters! {
    /// The counters of passed and dropped packets.
    pub struct Counters {}

    /// Packets of moved connections that this node has `passed` to another node, or `received` from one. An
    /// `unclaimed` packet belongs to no connection of any node. A `dropped` one exceeded a limit.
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
    /// Bytes of this node's searches for the node that has a TCP connection, answers included.
    counter starling_flows_search_bytes { search_bytes }
    /// Networks of `flows.drop_list` that the kernel drops.
    gauge starling_flows_banned_networks { banned_networks }
    /// Packets that the kernel has dropped because their sender is in `flows.drop_list`.
    counter starling_flows_banned_packets { banned_packets }
}
