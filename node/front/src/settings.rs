//! The keys of the client listeners: those in `[node]`, `[[certificates]]` and `[limits]`.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use ipnet::IpNet;
use starling_base::{machine::Machine, secret::ClusterSecret};
use starling_proto::settings::Section;

use super::{CertificateError, check_certificate, tls::Managed};

starling_proto::settings! {
    /// Listeners and limits.
    #[derive(Clone, Debug)]
    pub struct Settings {
        /// The node serves HTTP/1.1 and HTTP/2 without TLS on these addresses. `":80"` stands for all IPv4 addresses,
        /// and `[]` for none.
        http as "node.http": Vec<SocketAddr> = address().list_or(&["127.0.0.1:8080"]).flag("http", "ADDR"),
        /// The node serves HTTP/1.1 and HTTP/2 over TLS on these addresses. They need a certificate or [`acme`](#acme).
        https as "node.https": Vec<SocketAddr> = address().list().flag("https", "ADDR"),
        /// The node serves HTTP/3 on the UDP ports that match `https`, and advertises it in `Alt-Svc`. With
        /// `true`, the node refuses to start if one of these ports is taken. Open them in your firewall, as
        /// you do for TCP.
        http3 as "node.http3": Http3 = boolean()
            .map(|on| if on { Http3::On } else { Http3::Off })
            .computed("on if the port is free", || Http3::IfFree),
        certificates: Vec<CertificateSettings> = flatten().convert(CertificateKeys::build),
        /// The node trusts these load balancers and proxies to report the client's address.
        ///
        /// For a request from one of the `trusted_proxies`, the node reads the client's address and scheme
        /// from `X-Forwarded-For` and `X-Forwarded-Proto`, or from `Forwarded` if both are absent. The access
        /// log, the cache key, `purge_from` and the origin then see those values, and
        /// `limits.connections_per_address_max` does not apply to the proxy. The proxy must set or extend
        /// these fields; if it only passes them on, clients can impersonate anybody. A TCP load balancer may
        /// send version 1 or 2 of the PROXY protocol on any listener (HAProxy: `send-proxy`, or
        /// `send-proxy-v2-ssl` if it terminates TLS). Over HTTP/3 the node trusts no proxy, since a balancer
        /// that relays UDP cannot edit the visitor's fields.
        trusted_proxies as "node.trusted_proxies": Vec<IpNet> = network().list(),
        /// With `true`, every connection of a trusted proxy must begin with a PROXY header, and with `false`
        /// none may. Set `false` if your TCP balancer sends no such header, or visitors can forge their
        /// address by sending one.
        proxy_protocol as "node.proxy_protocol": Option<bool> = boolean().optional().shown("a header is optional"),
        /// This file holds the cluster secret, one line of at least 32 characters that `starling cluster init` creates.
        /// All nodes have the same one. It encrypts [certificates](certificates.md) between nodes, and lets clients
        /// resume TLS sessions at any node.
        secret as "mesh.secret_file": Option<ClusterSecret> = file().try_map(read_secret).optional(),
        limits: Limits = table(),
        /// Certificates that arrive while the node runs.
        managed: Arc<Managed> = internal(|| Arc::new(Managed::new(false))),
        /// The source of QUIC's reset tokens. Nodes must not share it (RFC 9000 section 21.11).
        reset_secret: Option<ClusterSecret> = internal(|| None),
        /// A client with a new address may reach another node, so QUIC asks it not to migrate (RFC 9000 section 5.2.3),
        /// unless the nodes pass its packets on.
        is_anycast: bool = internal(|| false),
    }
    then Self::check;

    /// The two ways to name certificate files.
    #[derive(Debug)]
    struct CertificateKeys {
        /// This PEM file holds a certificate chain for the TLS listeners.
        cert as "node.cert": Option<PathBuf> = file().optional().flag("cert", "FILE"),
        /// This PEM file holds the private key of that certificate.
        key as "node.key": Option<PathBuf> = file().optional().flag("key", "FILE"),
        certificates: Vec<CertificateSettings> = tables(),
    }

    /// The node reads the host names from each certificate. The first certificate serves clients that send no known
    /// name.
    #[derive(Clone, Debug)]
    pub struct CertificateSettings {
        /// This PEM file holds the chain, leaf first.
        cert_file: PathBuf = file().computed("required", PathBuf::new),
        /// This PEM file holds the private key.
        key_file: PathBuf = file().computed("required", PathBuf::new),
    }
    then Self::check;

    /// These limits bound what one client can cost.
    #[derive(Clone, Debug)]
    pub struct Limits {
        /// A request gets 431 if its request line and fields together are larger.
        head_bytes_max: usize = bytes(1 << 10..16 << 20).default("32KiB"),
        /// A request gets 414 if its request line is longer.
        request_line_bytes_max: usize = bytes(256..16 << 20).default("8KiB"),
        /// A request gets 431 if it has more header fields.
        headers_max: usize = number(8..=10_000).default(100),
        /// The node accepts this many connections at a time. It raises its soft limit of open files to the
        /// hard limit. If the hard limit is too low, the node logs a warning and accepts fewer (systemd: set
        /// `LimitNOFILE` to this value plus 1,000).
        connections_max: usize = number(1..)
            .computed("[by cores and memory](sizing.md#defaults)", || connections_max(Machine::current())),
        /// One IPv4 address or IPv6 /64 may have this many connections.
        connections_per_address_max: usize = number(1..).default(10_000),
        /// One HTTP/2 or HTTP/3 connection may have this many open streams.
        streams_max: u32 = number(1..=65_535).default(128),
        /// The node closes a connection gracefully after this many requests.
        requests_per_connection_max: u64 = number(1..).default(1_000_000),
        /// A request head must be complete this long after its first byte, or the client gets 408.
        head_timeout as "head_timeout_ms": Duration = duration().default("10s"),
        /// The TLS handshake may take this long.
        handshake_timeout as "handshake_timeout_ms": Duration = duration().default("10s"),
        /// A connection may be idle for this long between requests.
        idle_timeout as "idle_timeout_ms": Duration = duration().default("75s"),
        /// A request body may pause for this long.
        body_idle_timeout as "body_idle_timeout_ms": Duration = duration().default("30s"),
        /// Once the node has waited `body_idle_timeout` for a request body, the client must send this many bytes per
        /// second on average, or it gets 408.
        body_rate_min as "body_rate_min_bytes": u64 = bytes(..).default("1KiB"),
        /// A client may stop reading a response for this long.
        write_idle_timeout as "write_idle_timeout_ms": Duration = duration().default("30s"),
        /// Once a client has lagged for `write_idle_timeout`, it must read this many bytes per second on average.
        write_rate_min as "write_rate_min_bytes": u64 = bytes(..).default("1KiB"),
        /// Both sides of an upgraded connection, such as a WebSocket, may be silent for this long.
        tunnel_idle_timeout as "tunnel_idle_timeout_ms": Duration = duration().default("10m"),
        /// A request gets 413 if its body is larger.
        body_bytes_max: u64 = bytes(..).default("16GiB"),
        /// When the node stops, requests in flight get this much time, and then fetches into the cache get as
        /// much again. So a stop takes at most twice this time, plus `anycast.stop_limit`, plus 30 seconds.
        /// The service manager must wait that long (systemd: `TimeoutStopSec`, 90 s by default; with
        /// `Type=notify` the node asks for the time).
        drain_timeout as "/node.drain_timeout_ms": Duration = duration().default("30s"),
    }
}

/// Whether the node serves HTTP/3 beside HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http3 {
    Off,
    /// Another program may hold the UDP port on a machine that was set up for an earlier release.
    IfFree,
    /// The node does not start without the UDP port.
    On,
}

impl Settings {
    fn check(&mut self, root: &Section<'_>) {
        let (orders, has_tls) = (root.is_set("acme"), !self.https.is_empty());
        // A node that runs alone needs no secret to keep an upload.
        let awaits_upload = self.certificates.is_empty() && !root.is_set("node.mesh");
        let is_managed = orders || awaits_upload || root.is_set("mesh.secret_file");
        self.managed = Arc::new(Managed::new(is_managed));
        let message = "there is no certificate for it: add [acme], [[certificates]] or --cert FILE --key FILE, or \
                       `mesh.secret_file` for certificates that you upload";
        root.ensure(!has_tls || is_managed || !self.certificates.is_empty(), "node.https", message);
        let message =
            "[acme] orders certificates, and no listener shows them: set an address such as \":443\"";
        root.ensure(has_tls || !orders, "node.https", message);
        let message = "no listener is left: set `http` or `https`";
        root.ensure(has_tls || !self.http.is_empty(), "node.http", message);
        let fits = self.limits.request_line_bytes_max <= self.limits.head_bytes_max;
        let message = "the size is larger than `head_bytes_max`, which includes the request line";
        root.ensure(fits, "limits.request_line_bytes_max", message);
    }
}

impl CertificateKeys {
    fn build(self, root: &Section<'_>) -> Vec<CertificateSettings> {
        let first = CertificateSettings::of(&root.at("node"), ["cert", "key"], self.cert.zip(self.key));
        first.into_iter().chain(self.certificates).collect()
    }
}

impl CertificateSettings {
    /// Checks the chain and the key that two keys of `section` name. It also returns an unusable pair, which would otherwise
    /// be reported again as a missing certificate.
    pub fn of(
        section: &Section<'_>,
        [cert, key]: [&str; 2],
        files: Option<(PathBuf, PathBuf)>,
    ) -> Option<Self> {
        use CertificateError::{MalformedKey, Read};
        section.needs(cert, key, &format!("a certificate needs its key: add `{key}`"));
        section.needs(key, cert, &format!("a key needs its certificate: add `{cert}`"));
        let pair = files.map(|(cert_file, key_file)| Self { cert_file, key_file })?;
        if let Err(error) = check_certificate(&pair) {
            let is_of_key =
                matches!(&error, Read { file, .. } | MalformedKey { file, .. } if *file == pair.key_file);
            section.problem(if is_of_key { key } else { cert }, error.to_string());
        }
        Some(pair)
    }

    fn check(&mut self, section: &Section<'_>) {
        let keys = ["cert_file", "key_file"];
        let [has_cert, has_key] = keys.map(|key| section.is_set(key));
        section.ensure(has_cert || has_key, "cert_file", "missing: set `cert_file` and `key_file`");
        let files = (self.cert_file.clone(), self.key_file.clone());
        Self::of(section, keys, (has_cert && has_key).then_some(files));
    }
}

/// Beyond the number for two cores, clients leave half of the open files to origins, peers and disks.
fn connections_max(machine: Machine) -> usize {
    const OF_TWO_CORES: usize = 20_000;
    const BYTES_EACH: u64 = 64 << 10;
    let files = usize::try_from(machine.open_files / 2).unwrap_or(usize::MAX);
    machine.scale(OF_TWO_CORES, 4 * BYTES_EACH).min(files.max(OF_TWO_CORES)).min(machine.fitting(BYTES_EACH))
}

fn read_secret(file: PathBuf) -> Result<ClusterSecret, String> {
    ClusterSecret::read(&file).map_err(|error| format!("{} {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_follow_the_scarcest_of_cores_memory_and_files() {
        let derived = |cores, memory_bytes, files| connections_max(Machine::new(cores, memory_bytes, files));
        assert_eq!(derived(2, 4 << 30, 1 << 20), 20_000);
        assert_eq!(derived(32, 256 << 30, 1 << 20), 320_000);
        assert_eq!(derived(32, 16 << 30, 1 << 20), 65_536);
        assert_eq!(derived(32, 512 << 20, 1 << 20), 8_192);
        assert_eq!(derived(32, 256 << 30, 65_536), 32_768);
        assert_eq!(derived(32, 256 << 30, 1_024), 20_000, "the node warns of so few files");
    }
}
