// The filter that sees each packet before the kernel's network stack does.
//
// | a packet for one of the node's client ports                  | goes                      |
// | ------------------------------------------------------------ | ------------------------- |
// | from a banned network                                        | nowhere                   |
// | of TCP to an anycast address, without a connection here      | to the node, by a device  |
// | of ICMP, which reports an error of such a connection         | to the node, by a device  |
// | any other, and all packets for other ports                   | on, as without the filter |
//
// Run `./build` after a change. It uses no function that the kernel reserves for programs under the GPL.
// Without CAP_PERFMON, the kernel wants every buffer initialised, also one that it fills itself.

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/in6.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <stdbool.h>

#define SECTION(name) __attribute__((section(name), used))
#define INLINE static inline __attribute__((always_inline))
// Starling runs on little-endian machines.
#define NETWORK_ORDER(number) __builtin_bswap16(number)

char licence[] SECTION("license") = "Apache-2.0";
// A test compares this with the source, and so notices an outdated object file.
char source_hash[] SECTION("source") = SOURCE_HASH;

static void *(*map_lookup_elem)(void *map, const void *key) = (void *)BPF_FUNC_map_lookup_elem;
static __u64 (*ktime_get_ns)(void) = (void *)BPF_FUNC_ktime_get_ns;
static long (*redirect)(__u32 interface, __u64 flags) = (void *)BPF_FUNC_redirect;
static long (*skb_load_bytes)(const void *skb, __u32 at, void *to, __u32 length) = (void *)BPF_FUNC_skb_load_bytes;
static struct bpf_sock *(*skc_lookup_tcp)(void *skb, struct bpf_sock_tuple *tuple, __u32 length, __u64 netns,
                                          __u64 flags) = (void *)BPF_FUNC_skc_lookup_tcp;
static struct bpf_tcp_sock *(*tcp_sock)(struct bpf_sock *socket) = (void *)BPF_FUNC_tcp_sock;
static long (*sk_release)(void *socket) = (void *)BPF_FUNC_sk_release;

enum {
    ICMP_UNREACHABLE = 3,
    ICMP6_UNREACHABLE = 1,
    ICMP6_TOO_BIG = 2,
    ICMP_HEADER_BYTES = 8,
    IP_MORE_FRAGMENTS = 0x2000,
    IP_FRAGMENT_OFFSET = 0x1fff,
    IP6_FRAGMENT_OFFSET = 0xfff8,
    EXTENSION_HEADERS_MAX = 4,
    TUPLE_BYTES_V4 = 2 * (4 + 2),
    TUPLE_BYTES_V6 = 2 * (16 + 2),
    HANDSHAKE_SLOTS = 1 << 20,
    // An ICMP error need not quote more of a TCP header than its ports and its sequence number.
    QUOTED_TCP_BYTES = 8,
    // An acknowledgement may be overtaken by later ones, or arrive before the kernel has noted what it sent.
    SEQUENCE_SLACK = 1 << 20,
};

// One end of a connection, as the key of a map of networks. `Key` in `src/keys.rs` has the same layout.
struct end {
    __u32 prefix_bits;
    __u8 protocol;
    __u8 ip_version;
    __be16 port;
    __be32 address[4];
};

// `Program::renew` in `src/program.rs` writes this.
struct state {
    // The index of the node's device.
    __u64 device;
    // A secret, so that nobody can aim at the slot of another's handshake.
    __u64 seed;
    // The filter does nothing after this time. Before Linux 6.6 it outlives a process that was killed.
    __u64 lease_end_ns;
    __u64 has_bans;
};

struct map {
    __u32 type, key_bytes, value_bytes, entries_max, flags;
};

// One bit for each port of `listeners`. The kernel inlines a lookup in an array, while one in a trie takes several cache misses.
struct map ports SECTION("maps") = {BPF_MAP_TYPE_ARRAY, 4, 8, (1 << 16) / 64, 0};
// The addresses and ports on which the node listens. The value is 1 if other nodes may have connections there.
struct map listeners SECTION("maps") = {BPF_MAP_TYPE_LPM_TRIE, sizeof(struct end), 1, 1 << 16, BPF_F_NO_PREALLOC};
// The loader sets the number of entries. Their protocol and port are 0.
struct map banned SECTION("maps") = {BPF_MAP_TYPE_LPM_TRIE, sizeof(struct end), 1, 1, BPF_F_NO_PREALLOC};
struct map banned_packets SECTION("maps") = {BPF_MAP_TYPE_PERCPU_ARRAY, 4, 8, 1, 0};
struct map state SECTION("maps") = {BPF_MAP_TYPE_ARRAY, 4, sizeof(struct state), 1, 0};
// The hashes of recent SYNs. A handshake with a SYN cookie has no socket before its last packet, which must reach the stack. If a
// flood has overwritten its slot meanwhile, that packet returns from the node after a search.
struct map handshakes SECTION("maps") = {BPF_MAP_TYPE_ARRAY, 4, 8, HANDSHAKE_SLOTS, 0};

struct packet {
    struct end source, destination;
    __u32 payload_at;
    // It is a fragment or has extension headers. The node cannot read such a packet.
    bool is_unusual;
};

enum kind { OTHER, FOR_NODE, OF_ANYCAST_CONNECTION };
// What this machine has for the addresses and ports of a packet. A client may use a port again while a node still has the socket of
// its earlier connection: one that has closed, or one that never learnt of its end.
enum socket { NONE, CLOSED, OF_OTHER_CONNECTION, OPEN };

// The start of a TCP header. A UDP header has the same ports.
struct transport {
    __be16 source_port, destination_port;
    __be32 sequence, acknowledged;
};

INLINE void *first_of(struct map *map) {
    __u32 index = 0;
    return map_lookup_elem(map, &index);
}

INLINE bool read_ipv4(struct __sk_buff *skb, __u32 at, struct packet *packet) {
    struct iphdr ip = {};
    if (skb_load_bytes(skb, at, &ip, sizeof(ip)) || ip.frag_off & NETWORK_ORDER(IP_FRAGMENT_OFFSET))
        return false;
    packet->source.address[0] = ip.saddr;
    packet->destination.address[0] = ip.daddr;
    packet->destination.protocol = ip.protocol;
    packet->payload_at = at + 4 * ip.ihl;
    packet->is_unusual = ip.frag_off & NETWORK_ORDER(IP_MORE_FRAGMENTS);
    return true;
}

INLINE bool read_ipv6(struct __sk_buff *skb, __u32 at, struct packet *packet) {
    struct ipv6hdr ip = {};
    if (skb_load_bytes(skb, at, &ip, sizeof(ip)))
        return false;
    __builtin_memcpy(packet->source.address, &ip.saddr, sizeof(ip.saddr));
    __builtin_memcpy(packet->destination.address, &ip.daddr, sizeof(ip.daddr));
    at += sizeof(ip);

    // A banned client could otherwise hide its port behind an extension header.
    __u8 next = ip.nexthdr;
#pragma unroll
    for (int count = 0; count < EXTENSION_HEADERS_MAX; count++) {
        if (next != IPPROTO_HOPOPTS && next != IPPROTO_ROUTING && next != IPPROTO_DSTOPTS && next != IPPROTO_FRAGMENT)
            break;
        struct {
            __u8 next, length;
            __be16 fragment;
        } header = {};
        if (skb_load_bytes(skb, at, &header, sizeof(header)))
            return false;
        if (next == IPPROTO_FRAGMENT && header.fragment & NETWORK_ORDER(IP6_FRAGMENT_OFFSET))
            return false;
        at += next == IPPROTO_FRAGMENT ? 8 : 8 * (header.length + 1);
        next = header.next;
        packet->is_unusual = true;
    }
    packet->destination.protocol = next;
    packet->payload_at = at;
    return true;
}

// Reads the IP header at `at`, and the first four bytes behind it as ports.
INLINE bool read_packet(struct __sk_buff *skb, __u32 at, struct packet *packet) {
    bool is_ipv4 = skb->protocol == NETWORK_ORDER(ETH_P_IP);
    if (!is_ipv4 && skb->protocol != NETWORK_ORDER(ETH_P_IPV6))
        return false;
    __be16 ports[2] = {};
    if (!(is_ipv4 ? read_ipv4(skb, at, packet) : read_ipv6(skb, at, packet)) ||
        skb_load_bytes(skb, packet->payload_at, ports, sizeof(ports)))
        return false;
    packet->source.prefix_bits = packet->destination.prefix_bits = 8 * (sizeof(struct end) - sizeof(__u32));
    packet->source.ip_version = packet->destination.ip_version = is_ipv4 ? 4 : 6;
    packet->source.protocol = packet->destination.protocol;
    packet->source.port = ports[0];
    packet->destination.port = ports[1];
    return true;
}

INLINE bool is_icmp_error(const struct packet *packet) {
    // The type is the first byte of the header.
    __u8 type = NETWORK_ORDER(packet->source.port) >> 8;
    if (packet->source.ip_version == 4)
        return packet->source.protocol == IPPROTO_ICMP && type == ICMP_UNREACHABLE;
    return packet->source.protocol == IPPROTO_ICMPV6 && (type == ICMP6_UNREACHABLE || type == ICMP6_TOO_BIG);
}

// Turns an ICMP error into the two ends of the connection that it is about.
INLINE bool read_quoted(struct __sk_buff *skb, struct packet *error) {
    struct packet quoted = {};
    if (!read_packet(skb, error->payload_at + ICMP_HEADER_BYTES, &quoted))
        return false;
#pragma unroll
    for (int word = 0; word < 4; word++) {
        if (quoted.source.address[word] != error->destination.address[word])
            return false;
    }
    error->source = quoted.destination;
    error->destination = quoted.source;
    error->payload_at = quoted.payload_at;
    error->is_unusual |= quoted.is_unusual;
    return true;
}

INLINE bool is_client_port(__be16 port) {
    __u32 index = NETWORK_ORDER(port) / 64;
    __u64 *bits = map_lookup_elem(&ports, &index);
    return bits && *bits >> NETWORK_ORDER(port) % 64 & 1;
}

INLINE enum kind kind_of(const struct packet *packet) {
    __u8 *is_anycast = map_lookup_elem(&listeners, &packet->destination);
    if (!is_anycast)
        return OTHER;
    return *is_anycast && !packet->is_unusual ? OF_ANYCAST_CONNECTION : FOR_NODE;
}

INLINE bool is_banned(struct end source) {
    source.protocol = 0;
    source.port = 0;
    return map_lookup_elem(&banned, &source);
}

// Each connection begins at a random sequence number, so one of this machine's numbers tells two connections apart.
INLINE bool is_sending_at(struct bpf_sock *socket, __be32 own_sequence) {
    struct bpf_tcp_sock *tcp = tcp_sock(socket);
    // The socket of an unfinished handshake shows no numbers.
    if (!tcp)
        return true;
    __u32 first = tcp->snd_una - SEQUENCE_SLACK, last = tcp->snd_nxt + SEQUENCE_SLACK;
    return __builtin_bswap32(own_sequence) - first <= last - first;
}

// `own_sequence` is the number that a packet acknowledges, or that an ICMP error quotes.
INLINE enum socket look_up(struct __sk_buff *skb, void *tuple, __u32 tuple_bytes, __be32 own_sequence) {
    struct bpf_sock *socket = skc_lookup_tcp(skb, tuple, tuple_bytes, BPF_F_CURRENT_NETNS, 0);
    if (!socket)
        return NONE;
    enum socket found;
    if (socket->state == BPF_TCP_LISTEN)
        found = NONE;
    else if (socket->state == BPF_TCP_TIME_WAIT)
        found = CLOSED;
    else
        found = is_sending_at(socket, own_sequence) ? OPEN : OF_OTHER_CONNECTION;
    sk_release(socket);
    return found;
}

INLINE enum socket socket_of(struct __sk_buff *skb, const struct packet *packet, __be32 own_sequence) {
    struct bpf_sock_tuple tuple = {};
    if (packet->source.ip_version == 4) {
        tuple.ipv4.saddr = packet->source.address[0];
        tuple.ipv4.daddr = packet->destination.address[0];
        tuple.ipv4.sport = packet->source.port;
        tuple.ipv4.dport = packet->destination.port;
        return look_up(skb, &tuple, TUPLE_BYTES_V4, own_sequence);
    }
    __builtin_memcpy(tuple.ipv6.saddr, packet->source.address, sizeof(tuple.ipv6.saddr));
    __builtin_memcpy(tuple.ipv6.daddr, packet->destination.address, sizeof(tuple.ipv6.daddr));
    tuple.ipv6.sport = packet->source.port;
    tuple.ipv6.dport = packet->destination.port;
    return look_up(skb, &tuple, TUPLE_BYTES_V6, own_sequence);
}

// `tuple` holds the addresses and the ports of a TCP or UDP packet.
INLINE bool are_ends_ordinary(struct __sk_buff *skb, __u8 protocol, const struct transport *transport, void *tuple, __u32 tuple_bytes) {
    if (protocol != IPPROTO_TCP && protocol != IPPROTO_UDP)
        return false;
    if (!is_client_port(transport->destination_port))
        return true;
    struct state *own = first_of(&state);
    if (!own || own->has_bans)
        return false;
    return protocol == IPPROTO_UDP || look_up(skb, tuple, tuple_bytes, transport->acknowledged) == OPEN;
}

// Recognises most packets that need nothing, with few calls and little stack. Without CAP_PERFMON, the kernel puts a barrier
// against speculation behind the first write to each word of the stack. A plain IP header and the ports behind it end in the
// tuple that a lookup takes.
INLINE bool is_ordinary(struct __sk_buff *skb, __u32 ip_at) {
    if (skb->protocol == NETWORK_ORDER(ETH_P_IP)) {
        struct __attribute__((aligned(8))) {
            struct iphdr ip;
            struct transport transport;
        } head = {};
        return !skb_load_bytes(skb, ip_at, &head, sizeof(head)) && 4 * head.ip.ihl == sizeof(head.ip) &&
               are_ends_ordinary(skb, head.ip.protocol, &head.transport, &head.ip.saddr, TUPLE_BYTES_V4);
    }
    struct __attribute__((aligned(8))) {
        struct ipv6hdr ip;
        struct transport transport;
    } head = {};
    return skb->protocol == NETWORK_ORDER(ETH_P_IPV6) && !skb_load_bytes(skb, ip_at, &head, sizeof(head)) &&
           are_ends_ordinary(skb, head.ip.nexthdr, &head.transport, &head.ip.saddr, TUPLE_BYTES_V6);
}

INLINE __u64 mix(__u64 hash, __u32 word) {
    hash = (hash ^ word) * 0x9e3779b97f4a7c15;
    return hash ^ hash >> 32;
}

// Identifies a handshake by the sequence number of the first byte that follows its SYN.
INLINE __u64 hash_handshake(const struct state *own, const struct packet *packet, __u32 sequence) {
    __u64 hash = mix(mix(own->seed, sequence), (__u32)packet->source.port << 16 | packet->destination.port);
#pragma unroll
    for (int word = 0; word < 4; word++)
        hash = mix(hash, packet->source.address[word]);
    return hash;
}

INLINE __u64 *slot_of(__u64 hash) {
    __u32 index = hash % HANDSHAKE_SLOTS;
    return map_lookup_elem(&handshakes, &index);
}

// Whether a segment without an open socket is for the stack: it may end an earlier connection, begins a handshake, or completes one
// that began here.
INLINE bool is_own_segment(const struct state *own, const struct packet *packet, const struct tcphdr *tcp, enum socket socket) {
    // Only these packets show no number that could tell whose they are.
    if ((socket == CLOSED && (tcp->fin || tcp->rst)) || (socket == OF_OTHER_CONNECTION && !tcp->ack))
        return true;

    __u64 hash = hash_handshake(own, packet, __builtin_bswap32(tcp->seq) + tcp->syn);
    __u64 *slot = slot_of(hash);
    if (slot && tcp->syn)
        *slot = hash;
    return tcp->syn || (slot && *slot == hash);
}

// Whether a TCP packet, or an ICMP error that quotes one, may belong to a connection of another node.
INLINE bool is_stray(struct __sk_buff *skb, const struct state *own, const struct packet *packet, bool is_error) {
    struct tcphdr tcp = {};
    if (skb_load_bytes(skb, packet->payload_at, &tcp, is_error ? QUOTED_TCP_BYTES : sizeof(tcp)))
        return false;
    enum socket socket = tcp.syn ? NONE : socket_of(skb, packet, is_error ? tcp.seq : tcp.ack_seq);
    // Nearly all packets have an open socket, so the slower lookup of `kind_of` comes last.
    if (socket == OPEN || kind_of(packet) != OF_ANYCAST_CONNECTION)
        return false;
    return is_error || !is_own_segment(own, packet, &tcp, socket);
}

INLINE int filter(struct __sk_buff *skb, __u32 ip_at) {
    if (skb->pkt_type != PACKET_HOST || is_ordinary(skb, ip_at))
        return TC_ACT_UNSPEC;
    struct packet packet = {};
    if (!read_packet(skb, ip_at, &packet))
        return TC_ACT_UNSPEC;
    bool is_error = is_icmp_error(&packet);
    if (is_error && !read_quoted(skb, &packet))
        return TC_ACT_UNSPEC;
    struct state *own = first_of(&state);
    if (!own)
        return TC_ACT_UNSPEC;

    if (own->has_bans && is_banned(packet.source) && kind_of(&packet) != OTHER && ktime_get_ns() < own->lease_end_ns) {
        __u64 *count = first_of(&banned_packets);
        if (count)
            *count += 1;
        return TC_ACT_SHOT;
    }
    if (packet.destination.protocol != IPPROTO_TCP || !is_stray(skb, own, &packet, is_error))
        return TC_ACT_UNSPEC;
    return ktime_get_ns() < own->lease_end_ns ? redirect(own->device, 0) : TC_ACT_UNSPEC;
}

SECTION("classifier") int starling_ether(struct __sk_buff *skb) {
    return filter(skb, ETH_HLEN);
}

// For tunnels, whose packets begin with the IP header.
SECTION("classifier") int starling_ip(struct __sk_buff *skb) {
    return filter(skb, 0);
}

// For what the node writes into its device. It may only continue connections of its own ports, so that the device gives it no
// way to other programs or machines.
SECTION("classifier") int starling_node(struct __sk_buff *skb) {
    struct packet packet = {};
    struct tcphdr tcp = {};
    if (!read_packet(skb, 0, &packet))
        return TC_ACT_SHOT;
    if (is_icmp_error(&packet) ? !read_quoted(skb, &packet)
                               : skb_load_bytes(skb, packet.payload_at, &tcp, sizeof(tcp)) || tcp.syn)
        return TC_ACT_SHOT;
    return kind_of(&packet) == OF_ANYCAST_CONNECTION ? TC_ACT_UNSPEC : TC_ACT_SHOT;
}
