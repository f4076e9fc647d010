//! Asks the routers' kernels which node the packets of a connection reach now.
//!
//! Among equal IPv6 routes, the kernel answers by another hash than it forwards by. The PoP is then right, and the node is one of
//! those that share the traffic.

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::Result;

use crate::net::{State, ip};

/// A provider's router, that of its peer, and a PoP's.
const HOPS_MAX: usize = 3;

/// The packets from a client to a service address.
#[derive(Clone, Copy, Debug)]
pub struct Flow {
    pub provider: usize,
    /// `tcp` or `udp`.
    pub protocol: &'static str,
    pub from: SocketAddr,
    pub to: SocketAddr,
}

/// The flows that have arrived at each router's namespace: their indices and incoming interfaces.
type Arrivals<'a> = BTreeMap<&'a str, Vec<(usize, String)>>;

impl State {
    /// The node that each flow reaches, by its index in the topology. It is `None` while a router has no route.
    pub fn trace(&self, flows: &[Flow]) -> Result<Vec<Option<usize>>> {
        let providers = &self.anycast()?.providers;
        let mut reached = vec![None; flows.len()];
        let mut arrivals = Arrivals::new();
        for (index, flow) in flows.iter().enumerate() {
            arrivals
                .entry(&providers[flow.provider].namespace)
                .or_default()
                .push((index, "clients".to_owned()));
        }

        for _ in 0..HOPS_MAX {
            for (namespace, arrived) in std::mem::take(&mut arrivals) {
                let questions: String =
                    arrived.iter().map(|(index, by)| question(&flows[*index], by)).collect();
                // Only a provider's router leads to another router.
                let own = providers.iter().position(|provider| provider.namespace == namespace).unwrap_or(0);
                for ((index, _), route) in arrived.into_iter().zip(ip::answers(namespace, &questions)?) {
                    let (next, by) = match interface(&route) {
                        Some(("pop", number)) => (&self.routers[number].namespace, format!("up{own}")),
                        Some(("peer", number)) => (&providers[number].namespace, format!("peer{own}")),
                        Some(("node", number)) => {
                            reached[index] = Some(number);
                            continue;
                        }
                        _ => continue,
                    };
                    arrivals.entry(next).or_default().push((index, by));
                }
            }
        }
        Ok(reached)
    }
}

fn question(Flow { protocol, from, to, .. }: &Flow, interface: &str) -> String {
    let ports = format!("sport {} dport {}", from.port(), to.port());
    format!("route get {} from {} iif {interface} ipproto {protocol} {ports}\n", to.ip(), from.ip())
}

/// The outgoing interface of a route, as its kind and number.
fn interface(route: &str) -> Option<(&str, usize)> {
    let name = route.split_whitespace().skip_while(|word| *word != "dev").nth(1)?;
    let (kind, number) = name.split_at(name.find(|letter: char| letter.is_ascii_digit())?);
    Some((kind, number.parse().ok()?))
}
