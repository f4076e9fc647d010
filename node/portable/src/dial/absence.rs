//! Whether a name that the system's resolver has not found is really gone.
//!
//! The resolver's error does not show that. With `myhostname` after `dns` in `/etc/nsswitch.conf`, as on Red Hat's systems, silent
//! name servers give the same error as a deleted name. So the node asks the name servers itself.

use std::net::{IpAddr, SocketAddr};

use futures_util::future::join_all;
use hickory_proto::{
    op::{Message, ResponseCode},
    rr::RecordType,
};

use crate::dns;

/// Each domain of the search list costs a query.
const DOMAINS_MAX: usize = 32;

/// Whether the name servers answer that `host` does not exist (NXDOMAIN), or has no address of the families among `known` (NODATA).
pub async fn is_gone(host: &str, known: &[IpAddr]) -> bool {
    let mut servers = dns::system_resolvers().await;
    // This is the default of resolv.conf(5).
    if servers.is_empty() {
        servers.push(SocketAddr::from(([127, 0, 0, 1], dns::PORT)));
    }
    let configuration = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
    let names = decisive_names(host, &configuration);

    // A forwarder may refuse the question for a family that the name never had.
    let mut kinds = Vec::new();
    if known.is_empty() || known.iter().any(IpAddr::is_ipv4) {
        kinds.push(RecordType::A);
    }
    if known.iter().any(IpAddr::is_ipv6) {
        kinds.push(RecordType::AAAA);
    }

    let mut questions = Vec::new();
    for name in &names {
        questions.extend(kinds.iter().map(|kind| is_denied(&servers, name, *kind)));
    }
    join_all(questions).await.into_iter().all(|is_denied| is_denied)
}

/// The first server that answers decides.
async fn is_denied(servers: &[SocketAddr], name: &str, kind: RecordType) -> bool {
    for server in servers {
        if let Some(reply) = dns::query(*server, name, kind).await.filter(is_answer) {
            return reply.answers.iter().all(|record| record.record_type() != kind);
        }
    }
    false
}

/// A server that does not recurse refers to others with an empty reply, which denies nothing (RFC 2308 section 2.2).
fn is_answer(reply: &Message) -> bool {
    let head = &reply.metadata;
    head.response_code == ResponseCode::NXDomain || head.authoritative || head.recursion_available
}

/// The names that must all be absent, by the search list and `ndots` of resolv.conf(5). As in glibc, a name that is tried first as it is
/// written decides alone.
fn decisive_names(host: &str, configuration: &str) -> Vec<String> {
    let mut domains = Vec::new();
    let mut dots_min = 1;
    for line in configuration.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("search" | "domain") => {
                domains =
                    words.map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty()).collect();
            }
            Some("options") => {
                dots_min =
                    words.find_map(|word| word.strip_prefix("ndots:")?.parse().ok()).unwrap_or(dots_min);
            }
            _ => {}
        }
    }

    let dots = host.matches('.').count();
    if host.ends_with('.') || dots >= dots_min || domains.is_empty() {
        return vec![host.trim_end_matches('.').to_owned()];
    }
    let mut names = Vec::from_iter(domains.iter().take(DOMAINS_MAX).map(|domain| format!("{host}.{domain}")));
    // Many resolvers refuse a single label.
    if dots > 0 {
        names.push(host.to_owned());
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_is_gone_only_if_it_is_in_no_domain_of_the_search_list() {
        let pod = "search shop.svc.cluster.local svc.cluster.local\nnameserver 10.0.0.10\noptions ndots:5\n";
        let cases: [(&str, &str, &[&str]); _] = [
            ("web", pod, &["web.shop.svc.cluster.local", "web.svc.cluster.local"]),
            ("web.a", pod, &["web.a.shop.svc.cluster.local", "web.a.svc.cluster.local", "web.a"]),
            ("web.example.org.", pod, &["web.example.org"]),
            ("web.example.org", "search corp.example", &["web.example.org"]),
            ("web", "search .", &["web"]),
            ("web", "search corp.example\noptions edns0 ndots:0", &["web"]),
        ];
        for (host, configuration, expected) in cases {
            assert_eq!(decisive_names(host, configuration), expected, "{host} with {configuration:?}");
        }
    }
}
