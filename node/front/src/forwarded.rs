//! Finds the client's address and scheme behind a trusted proxy.
//!
//! A TLS terminator or load balancer reports them in `X-Forwarded-For` and `X-Forwarded-Proto`, or in `Forwarded` (RFC
//! 7239). Each proxy appends, so the list is read from the end. The first untrusted address is the client's, and
//! anything before it is client-supplied. The access log, cache key and origin see only this result.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use starling_base::handler::Scheme;
use starling_proto::FieldList;

const FORWARDED: &str = "forwarded";
const X_FORWARDED_FOR: &str = "x-forwarded-for";
const X_FORWARDED_PROTO: &str = "x-forwarded-proto";

/// One proxy's entry for its client.
#[derive(Default)]
struct Hop {
    address: Option<SocketAddr>,
    scheme: Option<Scheme>,
}

pub(crate) fn is_trusted(address: IpAddr, trusted: &[IpNet]) -> bool {
    trusted.iter().any(|network| network.contains(&address.to_canonical()))
}

/// Returns the client's address and scheme, and removes a trusted proxy's address fields.
pub(crate) fn of(
    peer: SocketAddr,
    scheme: Scheme,
    headers: &mut FieldList,
    trusted: &[IpNet],
) -> (SocketAddr, Scheme) {
    if !is_trusted(peer.ip(), trusted) {
        return (peer, scheme);
    }
    let hops = match headers.has(X_FORWARDED_FOR) || headers.has(X_FORWARDED_PROTO) {
        true => x_forwarded(headers),
        false => members(headers, FORWARDED).map(forwarded).collect(),
    };
    headers.remove(X_FORWARDED_FOR);
    headers.remove(FORWARDED);
    let mut visitor = (peer, scheme);
    for hop in hops.into_iter().rev() {
        visitor.1 = hop.scheme.unwrap_or(visitor.1);
        // A proxy that hides its client counts as the client.
        let Some(address) = hop.address else { break };
        visitor.0 = address;
        if !is_trusted(address.ip(), trusted) {
            break;
        }
    }
    visitor
}

/// `X-Forwarded-Proto` usually has one value for all hops.
fn x_forwarded(headers: &FieldList) -> Vec<Hop> {
    let mut hops: Vec<Hop> = members(headers, X_FORWARDED_FOR)
        .map(|member| Hop { address: address(member), scheme: None })
        .collect();
    if hops.is_empty() {
        hops.push(Hop::default());
    }
    let schemes: Vec<_> = members(headers, X_FORWARDED_PROTO).map(self::scheme).collect();
    if schemes.len() == hops.len() {
        hops.iter_mut().zip(schemes).for_each(|(hop, scheme)| hop.scheme = scheme);
    } else if let (Some(hop), Some(scheme)) = (hops.last_mut(), schemes.last()) {
        hop.scheme = *scheme;
    }
    hops
}

/// `for=192.0.2.60;proto=https;by=203.0.113.43`.
fn forwarded(member: &str) -> Hop {
    let mut hop = Hop::default();
    for (name, value) in member.split(';').filter_map(|pair| pair.split_once('=')) {
        let value = value.trim().trim_matches('"');
        match name.trim().to_ascii_lowercase().as_str() {
            "for" => hop.address = address(value),
            "proto" => hop.scheme = scheme(value),
            _ => {}
        }
    }
    hop
}

fn members<'a>(headers: &'a FieldList, name: &'static str) -> impl Iterator<Item = &'a str> {
    // A non-text line counts as a hop without an address.
    let lines = headers
        .all(name)
        .map(|line| str::from_utf8(line).ok().filter(|line| line.is_ascii()).unwrap_or_default());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// An address, with or without a port and brackets.
fn address(text: &str) -> Option<SocketAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().map(|address| SocketAddr::new(address, 0));
    address.or_else(|_| text.parse()).ok()
}

fn scheme(text: &str) -> Option<Scheme> {
    [Scheme::Http, Scheme::Https].into_iter().find(|scheme| text.eq_ignore_ascii_case(scheme.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client address that a peer at 10.0.0.1 reports, and whether the scheme is HTTPS.
    fn visitor(trusted: &str, fields: &[(&'static str, &str)]) -> (String, bool) {
        let mut headers = fields.iter().copied().collect();
        let trusted = [trusted.parse().expect("a network")];
        let peer = "10.0.0.1:9".parse().expect("an address");
        let (address, scheme) = of(peer, Scheme::Http, &mut headers, &trusted);
        (address.ip().to_string(), scheme == Scheme::Https)
    }

    #[test]
    fn the_last_address_that_is_no_trusted_proxy_is_the_visitors() {
        let https = ("x-forwarded-proto", "https");
        for (fields, address, is_https) in [
            (&[][..], "10.0.0.1", false),
            (&[("x-forwarded-for", "198.51.100.7"), https], "198.51.100.7", true),
            (&[("x-forwarded-for", "6.6.6.6, 198.51.100.7, 10.9.9.9")], "198.51.100.7", false),
            (
                &[("x-forwarded-for", "6.6.6.6"), ("x-forwarded-for", "198.51.100.7:4711")],
                "198.51.100.7",
                false,
            ),
            (&[("x-forwarded-for", "6.6.6.6, unknown")], "10.0.0.1", false),
            (&[("x-forwarded-for", "10.0.0.3, 10.0.0.2")], "10.0.0.3", false),
            (&[https], "10.0.0.1", true),
            (
                &[("forwarded", "for=6.6.6.6;proto=http, For=\"[2001:db8::7]:80\";proto=https")],
                "2001:db8::7",
                true,
            ),
            // A proxy that sets one of these fields passes the other on unchecked.
            (&[("forwarded", "for=6.6.6.6"), ("x-forwarded-for", "198.51.100.7")], "198.51.100.7", false),
        ] {
            assert_eq!(visitor("10.0.0.0/8", fields), (address.to_owned(), is_https), "{fields:?}");
        }
    }

    #[test]
    fn nobody_else_is_believed() {
        let lies = [
            ("x-forwarded-for", "127.0.0.1"),
            ("x-forwarded-proto", "https"),
            ("forwarded", "for=127.0.0.1"),
        ];
        assert_eq!(visitor("10.0.0.2/32", &lies), ("10.0.0.1".to_owned(), false));
    }
}
