//! The settings that only a restart changes.

use std::{collections::BTreeSet, fmt::Debug};

use starling_anycast as anycast;

use crate::{config::Config, routing};

pub(super) const CAPACITY: &str = "anycast (capacity and limits)";

/// Undoes the changes in `new` that need a restart, and returns their sections.
pub(super) fn hold_back(new: &mut Config, running: &Config) -> BTreeSet<&'static str> {
    // A reload replaces the ticket and the certificate of the admin API, but cannot add or remove a mesh or TLS.
    let mut mesh = running.mesh.clone();
    if let (Some(mesh), Some(new)) = (&mut mesh, &mut new.mesh) {
        mesh.ticket = new.ticket.take().or(mesh.ticket.take());
        new.ticket.clone_from(&mesh.ticket);
    }
    let rows = [
        ("node", restore(&mut new.node, &running.node)),
        ("node", restore(&mut new.front.http, &running.front.http)),
        ("node", restore(&mut new.front.https, &running.front.https)),
        ("node", restore(&mut new.front.http3, &running.front.http3)),
        ("node", restore(&mut new.front.trusted_proxies, &running.front.trusted_proxies)),
        ("node", restore(&mut new.front.proxy_protocol, &running.front.proxy_protocol)),
        ("node", restore(&mut new.front.secret, &running.front.secret)),
        ("node", restore(&mut new.secret_file, &running.secret_file)),
        ("node", restore(&mut new.machine.tcp_congestion, &running.machine.tcp_congestion)),
        ("node", restore(&mut new.machine.public_addresses, &running.machine.public_addresses)),
        ("node", restore(&mut new.admin.listen, &running.admin.listen)),
        ("node", restore(&mut new.mesh, &mesh)),
        ("limits", restore(&mut new.front.limits, &running.front.limits)),
        ("limits", restore(&mut new.connections_wanted, &running.connections_wanted)),
        ("limits", restore(&mut new.limits, &running.limits)),
        ("store", restore(&mut new.store, &running.store)),
        ("store", restore(&mut new.disks.shares, &running.disks.shares)),
        ("store", restore(&mut new.disks.write_bytes_per_day_max, &running.disks.write_bytes_per_day_max)),
        ("buckets", restore(&mut new.buckets, &running.buckets)),
        ("functions", restore(&mut new.functions, &running.functions)),
        ("admin", restore(&mut new.admin.hosts, &running.admin.hosts)),
        ("admin", restore(&mut new.admin.tokens, &running.admin.tokens)),
        ("admin", restore_presence(&mut new.admin_certificate, &running.admin_certificate)),
        ("prefetch", restore(&mut new.prefetch, &running.prefetch)),
        ("relay", restore(&mut new.relay, &running.relay)),
        ("flows", restore(&mut new.flows, &running.flows)),
        ("log", restore(&mut new.log, &running.log)),
        (CAPACITY, restore(&mut new.capacity, &running.capacity)),
    ];
    let mut sections = restore_announcers(&mut new.anycast, &running.anycast);
    sections.extend(rows.into_iter().filter(|(_, has_changed)| *has_changed).map(|(section, _)| section));

    // The listeners for TLS stay, and could not start again without a source of certificates.
    new.front.managed.clone_from(&running.front.managed);
    if new.front.certificates.is_empty() && !new.front.managed.suffices() {
        new.front.certificates.clone_from(&running.front.certificates);
    }
    sections
}

/// Gives a setting its running value, and returns whether it had another. Few settings have `PartialEq`.
fn restore<T: Clone + Debug>(new: &mut T, running: &T) -> bool {
    let has_changed = format!("{new:?}") != format!("{running:?}");
    new.clone_from(running);
    has_changed
}

/// Restores a setting only if it has come or gone.
fn restore_presence<T: Clone + Debug>(new: &mut Option<T>, running: &Option<T>) -> bool {
    new.is_some() != running.is_some() && restore(new, running)
}

/// Restores the means by which routes are announced, and returns the sections that had changed.
fn restore_announcers(
    new: &mut Option<anycast::Settings>,
    running: &Option<anycast::Settings>,
) -> BTreeSet<&'static str> {
    let changes = |new: Option<&anycast::Settings>| -> BTreeSet<&'static str> {
        let pairs = routing::fixed(new).into_iter().zip(routing::fixed(running.as_ref()));
        pairs.filter(|(new, running)| new != running).map(|((section, _), _)| section).collect()
    };
    let sections = changes(new.as_ref());
    if !sections.is_empty()
        && let (Some(new), Some(running)) = (new.as_mut(), running)
    {
        restore_presence(&mut new.bgp, &running.bgp);
        restore(&mut new.bird, &running.bird);
        restore(&mut new.exabgp, &running.exabgp);
        restore(&mut new.ask, &running.ask);
    }
    // A difference remains if all prefixes have come or gone.
    if !changes(new.as_ref()).is_empty() {
        new.clone_from(running);
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, Sources};

    fn parse(text: &str) -> Config {
        config::parse_part("test", text, &Sources::default()).unwrap()
    }

    #[test]
    fn a_change_that_needs_a_restart_is_reported_and_undone() {
        let running = parse("");
        for (text, section) in [
            ("node.public_addresses = ['192.0.2.1']", "node"),
            ("node.mesh = '127.0.0.1:0'", "node"),
            ("limits.output_rate_max = '1MiB'", "limits"),
            ("store.write_bytes_per_day_max = '1GiB'", "store"),
            ("functions.calls_max = 7", "functions"),
            ("prefetch.refresh = false", "prefetch"),
            ("relay.enabled = false", "relay"),
            ("flows.enabled = false", "flows"),
        ] {
            let mut new = parse(&format!("{text}\nrequests.keep = false"));
            assert!(hold_back(&mut new, &running).contains(section), "{text}");
            assert!(hold_back(&mut new, &running).is_empty(), "{text}");
            assert!(!new.requests.keep, "a reload applies this key");
        }
    }
}
