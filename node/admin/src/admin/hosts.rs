//! Checks that the hosts of services resolve, and that their addresses lead to the mesh.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, ToSocketAddrs},
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use starling_api::doctor::Finding;
use starling_base::tasks::spawn_blocking;
use starling_proto::Authority;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

const HOSTS_MAX: usize = 64;
const ADDRESSES_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(4);
/// No public DNS has these (RFC 6761 section 6).
const RESERVED: [&str; 4] = ["test", "example", "invalid", "localhost"];

/// A lookup cannot be cancelled. This bounds the threads that a silent resolver holds.
static LOOKUPS: Semaphore = Semaphore::const_new(HOSTS_MAX);

/// The last result for each host, and its time.
static REMEMBERED: Mutex<BTreeMap<String, (Instant, Resolution)>> = Mutex::new(BTreeMap::new());
const REMEMBERED_MAX: usize = 50_000;
const REFRESH_AFTER: Duration = Duration::from_secs(30);
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

type Resolution = Result<BTreeSet<IpAddr>, String>;

pub struct Hosts {
    resolved: BTreeMap<String, Resolution>,
    skipped: usize,
}

impl Hosts {
    pub async fn resolve(mut hosts: Vec<String>) -> Self {
        hosts.retain(|host| is_public_name(host));
        let skipped = hosts.drain(hosts.len().min(HOSTS_MAX)..).count();
        let lookups = hosts.into_iter().map(|host| async move {
            let found = timeout(TIMEOUT, look_up(host.clone())).await;
            (host, found.unwrap_or_else(|_| Err("the resolver did not answer in time".to_owned())))
        });
        let resolved = BTreeMap::from_iter(join_all(lookups).await);

        let now = Instant::now();
        let mut remembered = REMEMBERED.lock();
        remembered.retain(|host, (since, _)| now - *since < FORGET_AFTER && !resolved.contains_key(host));
        let room = REMEMBERED_MAX.saturating_sub(remembered.len());
        remembered
            .extend(resolved.iter().take(room).map(|(host, found)| (host.clone(), (now, found.clone()))));
        Self { resolved, skipped }
    }

    /// Uses earlier results, and looks up only the most outdated. Repeated calls thus cover any number of hosts.
    pub async fn recall(hosts: Vec<String>) -> Self {
        let looked_up = |host: &String| REMEMBERED.lock().get(host).map(|(since, _)| *since);
        let mut outdated = hosts.clone();
        outdated.retain(|host| looked_up(host).is_none_or(|since| since.elapsed() >= REFRESH_AFTER));
        outdated.sort_by_cached_key(looked_up);
        let skipped = Self::resolve(outdated).await.skipped;

        let remembered = REMEMBERED.lock();
        let known = hosts
            .into_iter()
            .filter_map(|host| remembered.get(&host).map(|(_, found)| (host, found.clone())));
        Self { resolved: known.collect(), skipped }
    }

    /// Leaves a host out of the findings.
    pub fn forget(&mut self, host: &str) {
        self.resolved.remove(host);
    }

    pub fn count(&self) -> usize {
        self.resolved.len()
    }

    /// The result for a name that was looked up.
    pub fn of(&self, name: &str) -> Option<&Result<BTreeSet<IpAddr>, String>> {
        self.resolved.get(name)
    }

    /// Whether this name is known not to resolve.
    pub fn lacks(&self, name: &str) -> bool {
        name.ends_with(".invalid") || self.of(name).is_some_and(Result::is_err)
    }

    pub fn addresses(&self) -> Vec<IpAddr> {
        let all = self.resolved.values().filter_map(|found| found.as_ref().ok()).flatten();
        Vec::from_iter(BTreeSet::from_iter(all.copied()))
    }

    /// `served` holds the addresses of live nodes, and `absent` those of the others, with their names.
    pub fn findings(&self, served: &BTreeSet<IpAddr>, absent: &BTreeMap<IpAddr, &str>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (host, found) in &self.resolved {
            let addresses = match found {
                Ok(addresses) => addresses,
                Err(why) => {
                    let remedy = "add A or AAAA records with the addresses of the nodes, or mend this machine's resolver";
                    findings.push(
                        Finding::failure("dns", format!("{host} does not resolve"), remedy).because(why),
                    );
                    continue;
                }
            };
            let mut foreign = Vec::new();
            for address in addresses.difference(served) {
                match absent.get(address) {
                    Some(node) => findings.push(Finding::failure(
                        "dns",
                        format!("{host} resolves to {address}, where {node} is down"),
                        "start that node, or remove the record",
                    )),
                    None => foreign.push(address.to_string()),
                }
            }
            if !foreign.is_empty() {
                let problem =
                    format!("{host} resolves to {}, which no examined node has", foreign.join(", "));
                let remedy =
                    "point the records at the nodes, unless a load balancer or NAT leads from there to them";
                findings.push(Finding::warning("dns", problem, remedy));
            }
        }
        if self.skipped > 0 {
            let problem = format!("{} more hosts were not looked up", self.skipped);
            findings.push(Finding::warning("dns", problem, "check one service at a time, with --service"));
        }
        findings
    }
}

pub fn is_public_name(host: &str) -> bool {
    let top = host.rsplit('.').next().unwrap_or(host);
    !host.contains('*') && !RESERVED.contains(&top) && Authority::split(host).ip().is_none()
}

async fn look_up(host: String) -> Result<BTreeSet<IpAddr>, String> {
    let permit = LOOKUPS.acquire().await;
    let lookup = spawn_blocking(move || {
        let _permit = permit;
        let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string())?;
        Ok(found.take(ADDRESSES_MAX).map(|address| address.ip()).collect())
    });
    lookup.await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use starling_api::doctor::Severity::*;

    use super::*;

    #[test]
    fn each_address_must_be_that_of_a_live_node() {
        let [live, dead, foreign] = [1, 2, 3].map(|last| IpAddr::from([192, 0, 2, last]));
        let resolved =
            [("a", Ok([live].into())), ("b", Ok([live, dead, foreign].into())), ("c", Err("no".to_owned()))];
        let hosts =
            Hosts { resolved: resolved.map(|(host, found)| (host.to_owned(), found)).into(), skipped: 2 };
        let findings = hosts.findings(&[live].into(), &[(dead, "n2")].into());
        let found: Vec<_> = findings.iter().map(|found| (found.severity, found.problem.as_str())).collect();
        let expected = [
            (Failure, "b resolves to 192.0.2.2, where n2 is down"),
            (Warning, "b resolves to 192.0.2.3, which no examined node has"),
            (Failure, "c does not resolve"),
            (Warning, "2 more hosts were not looked up"),
        ];
        assert_eq!(found, expected);
        assert!(is_public_name("www.example.org"));
        assert!(
            !["*", "*.example.org", "shop.test", "localhost", "192.0.2.1"].into_iter().any(is_public_name)
        );
    }
}
