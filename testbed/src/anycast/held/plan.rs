//! Which connections are held: their kinds, addresses and paces.

use std::{net::IpAddr, time::Duration};

use crate::{
    cluster::TLS_NAME,
    origin::held::{PATH, Pieces},
};

/// A connection carries one piece in this time. Connections begin at different times, so together they notice shorter pauses.
const EVERY: Duration = Duration::from_secs(1);
/// Downloads stay far below a node's `bandwidth_bytes`, so that they cause no shedding.
pub const DOWNLOAD_PIECE_BYTES: usize = 128;
/// This fills a packet and begins a second, so that both may arrive merged.
const LARGE_PIECE_BYTES: usize = 2_000;
const MESSAGE_BYTES: usize = 32;
const BULK_PIECE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exchange {
    Download,
    Upload,
    Echo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Tls,
    Quic,
}

/// The kinds that reports count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Download,
    Upload,
    WebSocket,
    Http3,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Download, Self::Upload, Self::WebSocket, Self::Http3];

    pub fn plural(self) -> &'static str {
        match self {
            Self::Download => "downloads",
            Self::Upload => "uploads",
            Self::WebSocket => "WebSockets",
            Self::Http3 => "HTTP/3",
        }
    }
}

/// One connection.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub provider: usize,
    pub vip: IpAddr,
    pub(super) exchange: Exchange,
    pub(super) transport: Transport,
    pub(super) pieces: Pieces,
}

impl Plan {
    /// So many connections of each kind, to all addresses in turn, from the clients of these providers.
    pub fn of_each_kind(count: usize, vips: &[IpAddr], providers: &[usize]) -> Vec<Self> {
        let mut plans = Vec::new();
        for kind in Kind::ALL {
            for number in 0..count {
                // Three and five share no factor with the usual numbers of addresses, so each address gets each variant.
                let over_tcp = if number % 3 == 0 { Transport::Tls } else { Transport::Tcp };
                let (exchange, transport) = match kind {
                    Kind::Download => (Exchange::Download, over_tcp),
                    Kind::Upload => (Exchange::Upload, over_tcp),
                    Kind::WebSocket => (Exchange::Echo, over_tcp),
                    Kind::Http3 if number % 5 == 0 => (Exchange::Upload, Transport::Quic),
                    Kind::Http3 => (Exchange::Download, Transport::Quic),
                };
                let piece_bytes = match exchange {
                    Exchange::Download => DOWNLOAD_PIECE_BYTES,
                    Exchange::Upload => LARGE_PIECE_BYTES,
                    Exchange::Echo => MESSAGE_BYTES,
                };
                plans.push(Self {
                    provider: providers[number / vips.len() % providers.len()],
                    vip: vips[number % vips.len()],
                    exchange,
                    transport,
                    pieces: Pieces { seed: plans.len() as u64, piece_bytes, every: EVERY },
                });
            }
        }
        plans
    }

    /// A slow download whose packets are full.
    pub fn download_in_full_packets(provider: usize, vip: IpAddr) -> Self {
        let pieces = Pieces { seed: 0, piece_bytes: LARGE_PIECE_BYTES, every: EVERY };
        Self { provider, vip, exchange: Exchange::Download, transport: Transport::Tcp, pieces }
    }

    /// A download that only the network slows.
    pub fn unpaced_download(provider: usize, vip: IpAddr) -> Self {
        let pieces = Pieces { seed: 0, piece_bytes: BULK_PIECE_BYTES, every: Duration::ZERO };
        Self { pieces, ..Self::download_in_full_packets(provider, vip) }
    }

    pub fn is_http3(&self) -> bool {
        self.transport == Transport::Quic
    }

    pub(super) fn kind(&self) -> Kind {
        match self.exchange {
            _ if self.is_http3() => Kind::Http3,
            Exchange::Download => Kind::Download,
            Exchange::Upload => Kind::Upload,
            Exchange::Echo => Kind::WebSocket,
        }
    }

    pub(super) fn method(&self) -> &'static str {
        if self.exchange == Exchange::Upload { "POST" } else { "GET" }
    }

    pub(super) fn target(&self) -> String {
        let name = match self.exchange {
            Exchange::Download => "download",
            Exchange::Upload => "upload",
            Exchange::Echo => "echo",
        };
        format!("{PATH}{name}?{}", self.pieces.query())
    }
}

/// The service of held connections. It bypasses the cache, so a connection depends on no node but its own.
pub fn service() -> toml::Table {
    toml::toml! {
        name = "held"
        hosts = [TLS_NAME]
        origins = ["{ORIGIN}"]
        bypass = [{ path_prefix = PATH }]
        origin.concurrency_max = 16_384
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eight_of_each_kind_have_every_variant_in_both_families() {
        let vips = ["198.18.0.1", "2001:db8::1"].map(|vip| vip.parse().unwrap());
        let plans = Plan::of_each_kind(8, &vips, &[0]);
        let variants: std::collections::BTreeSet<String> = plans
            .iter()
            .map(|plan| format!("{:?} {:?} {}", plan.exchange, plan.transport, plan.vip))
            .collect();
        assert_eq!((plans.len(), variants.len()), (32, 16), "{variants:#?}");
    }
}
