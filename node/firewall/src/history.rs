//! The latest events of this node, and how the requests of each client have fared.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    net::IpAddr,
    ops::AddAssign,
    sync::Arc,
};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use starling_rules::rate::network_of;

use crate::{Event, Outgoing, event::bytes_of, policy};

const BYTES_MAX: usize = 4 << 20;
/// So one scanner cannot push out the events of all other clients.
const EVENTS_PER_CLIENT_MAX: usize = 100;
const CLIENTS_MAX: usize = 16_384;

/// A service, and an address or an IPv6 network.
type Client = (Arc<str>, IpAddr);

pub(crate) struct History {
    events: Mutex<HashMap<Arc<str>, Events>>,
    clients: Cache<Client, ClientCounts>,
}

/// The events of one service, the oldest first.
#[derive(Default)]
struct Events {
    all: VecDeque<Event>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ClientCounts {
    /// Requests that got no error, and reached the threshold at most by their protocol.
    pub clean: u64,
    /// Errors of the origin, and requests that look like attacks.
    pub others: u64,
    /// Those of `others` that do not look like attacks.
    #[serde(default)]
    pub errors: u64,
    /// Requests without `Authorization` that got 401.
    #[serde(default)]
    pub challenged: u64,
    /// Requests with `Authorization` that got no error.
    #[serde(default)]
    pub authorized: u64,
}

impl AddAssign for ClientCounts {
    fn add_assign(&mut self, other: Self) {
        self.clean += other.clean;
        self.others += other.others;
        self.errors += other.errors;
        self.challenged += other.challenged;
        self.authorized += other.authorized;
    }
}

/// What one node reports to another.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Observed {
    /// The latest first.
    pub events: Vec<Event>,
    /// The service, the address and the counts of each client with an event.
    pub clients: Vec<(String, IpAddr, ClientCounts)>,
}

/// An inspected request that awaits its response. Dropping it records the request.
pub struct Inspected {
    history: Arc<History>,
    client: Client,
    has_authorization: bool,
    event: Option<Event>,
    status: Option<u16>,
}

impl Default for History {
    fn default() -> Self {
        Self { events: Mutex::default(), clients: Cache::new(CLIENTS_MAX) }
    }
}

impl History {
    pub fn open(self: &Arc<Self>, outgoing: &Outgoing, event: Option<Event>) -> Inspected {
        let client = (Arc::clone(&outgoing.service), client_of(outgoing.request.peer.ip()));
        let has_authorization = outgoing.request.fields.has("authorization");
        Inspected { history: Arc::clone(self), client, has_authorization, event, status: None }
    }

    pub fn read(&self, is_wanted: impl Fn(&str) -> bool, limit: usize) -> Observed {
        let services = self.events.lock();
        let wanted = services.iter().filter(|(service, _)| is_wanted(service));
        let mut events: Vec<_> = wanted.flat_map(|(_, events)| events.all.iter().rev()).collect();
        events.sort_by(|one, other| other.time.cmp(&one.time));
        let events: Vec<_> = events.into_iter().take(limit).cloned().collect();
        drop(services);
        let clients =
            BTreeSet::from_iter(events.iter().map(|event| (&*event.service, client_of(event.client))));
        let counts = |(service, address): (&str, _)| {
            Some((service.to_owned(), address, self.clients.peek(&(Arc::from(service), address))?))
        };
        Observed { clients: clients.into_iter().filter_map(counts).collect(), events }
    }

    fn keep(&self, (service, address): &Client, event: Event) {
        let mut services = self.events.lock();
        let events = services.entry(Arc::clone(service)).or_default();
        events.bytes += bytes_of(&event);
        events.all.push_back(event);
        let own =
            Vec::from_iter((0..events.all.len()).filter(|at| client_of(events.all[*at].client) == *address));
        if own.len() > EVENTS_PER_CLIENT_MAX {
            // A request that an application repeats every minute must not push out the client's rare ones.
            let (newest, earlier) = (&events.all[events.all.len() - 1], &own[..EVENTS_PER_CLIENT_MAX]);
            let repeated = earlier.iter().find(|at| are_alike(&events.all[**at], newest));
            events.remove(*repeated.unwrap_or(&own[0]));
        }
        // The service with the most loses its oldest.
        while services.values().map(|events| events.bytes).sum::<usize>() > BYTES_MAX {
            services
                .values_mut()
                .max_by_key(|events| events.bytes)
                .into_iter()
                .for_each(|most| most.remove(0));
            services.retain(|_, events| !events.all.is_empty());
        }
    }
}

impl Events {
    fn remove(&mut self, at: usize) {
        self.bytes -= self.all.remove(at).map_or(0, |event| bytes_of(&event));
    }
}

impl Inspected {
    /// Takes the status of the response. If the request reached the threshold, it returns the name for the access log: the
    /// first of the rules with the highest score.
    pub fn close(mut self, status: http::StatusCode) -> Option<String> {
        self.status = Some(status.as_u16());
        let found = self.event.as_ref()?.matches.iter().rev().max_by_key(|found| found.score);
        Some(found.map_or_else(|| "waf".to_owned(), |found| format!("waf:{}", found.rule)))
    }

    fn counts(&self) -> ClientCounts {
        let event = self.event.as_ref();
        let is_attack = event
            .is_some_and(|event| !event.matches.iter().all(|found| policy::is_of_protocol(event, found)));
        let is_error = self.status.is_some_and(|status| status >= 400);
        let is_origins_error = is_error && !event.is_some_and(|event| event.blocked);
        ClientCounts {
            clean: u64::from(!is_attack && !is_error),
            others: u64::from(is_attack || is_origins_error),
            errors: u64::from(!is_attack && is_origins_error),
            challenged: u64::from(!self.has_authorization && self.status == Some(401)),
            authorized: u64::from(self.has_authorization && self.status.is_some() && !is_error),
        }
    }
}

impl Drop for Inspected {
    fn drop(&mut self) {
        // Concurrent requests of one client may lose a count, which hardly changes its ratio.
        let mut counts = self.history.clients.get(&self.client).unwrap_or_default();
        counts += self.counts();
        self.history.clients.insert(self.client.clone(), counts);
        if let Some(event) = self.event.take() {
            self.history.keep(&self.client, Event { status: self.status, ..event });
        }
    }
}

fn are_alike(one: &Event, other: &Event) -> bool {
    fn places(event: &Event) -> impl Iterator<Item = (u32, &str)> {
        event.matches.iter().map(|found| (found.rule, &*found.variable))
    }
    one.method == other.method && one.content_type == other.content_type && places(one).eq(places(other))
}

pub(crate) fn client_of(address: IpAddr) -> IpAddr {
    network_of(address, 32, 64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suggest::tests::event;

    #[test]
    fn a_flood_pushes_out_neither_other_clients_nor_other_services() {
        let history = History::default();
        let keep = |service: &str, client: u32| {
            let event = Event { service: service.to_owned(), ..event(client, "/", &[(942100, "q"); 20]) };
            history.keep(&(service.into(), event.client), event);
        };
        let events = |service: &str| history.read(|name| name == service, usize::MAX).events;
        keep("quiet", 1);
        keep("busy", 1);
        (0..1_000).for_each(|_| keep("busy", 2));
        assert_eq!(events("busy").len(), 1 + EVENTS_PER_CLIENT_MAX);
        (3..1_000).for_each(|client| keep("busy", client));
        assert!(events("busy").iter().map(bytes_of).sum::<usize>() <= BYTES_MAX);
        assert_eq!(events("quiet").len(), 1);
    }

    #[test]
    fn a_repeated_request_leaves_the_rare_ones_of_its_client() {
        let history = History::default();
        for name in ["rare"].into_iter().chain(["frequent"; 500]) {
            let event = event(1, "/", &[(942100, name)]);
            history.keep(&("site".into(), event.client), event);
        }
        let events = history.read(|_| true, usize::MAX).events;
        assert_eq!(events.len(), EVENTS_PER_CLIENT_MAX);
        assert!(events.iter().any(|event| event.matches[0].variable == "ARGS:rare"));
    }
}
