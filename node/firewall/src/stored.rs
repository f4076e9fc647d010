//! The sets and exclusions that the catalog brings to all nodes.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | `waf-set` | `NAME` | a `.tar.gz` archive in Base64 |
//! | `waf-exclusion` | `SERVICE/ID` | an [`Exclusion`] in JSON |

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use starling_base::{memory::patterns::accepted, problem::Problem, records::Records, tasks::spawn_blocking};
use starling_proto::purge::{Catalog, kinds};
use tokio::sync::watch;

use crate::{Exclusion, Files, Firewall, Set, Settings};

pub const SETS: &str = kinds::WAF_SET.name;
pub const EXCLUSIONS: &str = kinds::WAF_EXCLUSION.name;

#[derive(Clone, Default)]
pub(crate) struct Stored {
    /// The sets that this node's services name. A deletion does not take those away.
    named: BTreeSet<String>,
    sets: BTreeMap<String, Arc<Set>>,
    /// Why the latest version of a set is not in use.
    failures: BTreeMap<String, String>,
    /// By service.
    pub exclusions: BTreeMap<String, Vec<Exclusion>>,
}

impl Firewall {
    /// Follows the catalog until it is dropped.
    pub async fn follow(self, records: Records) {
        records.register(&self.0.follower);
        let mut catalog = records.watch();
        loop {
            self.catch_up(&records).await;
            self.0.follower.outdated(&mut catalog).await;
        }
    }

    /// Returns when requests see all that the catalog has now.
    pub async fn catch_up(&self, records: &Records) {
        if !self.is_current(records) {
            self.reload(None, records.watch()).await;
        }
    }

    /// Compiles the sets that the next services name, so that none of them takes effect without its set.
    pub async fn require(&self, named: BTreeSet<String>, catalog: watch::Receiver<Arc<Catalog>>) {
        if named != self.0.stored.load().named {
            self.reload(Some(named), catalog).await;
        }
    }

    pub fn is_current(&self, records: &Records) -> bool {
        self.0.follower.is_at(&records.catalog())
    }

    /// A problem for each set whose deletion is not in effect.
    pub fn kept_sets(&self) -> Vec<Problem> {
        let (catalog, stored) = (self.0.follower.settled(), self.0.stored.load());
        let is_kept =
            |name: &&String| catalog.value(SETS, name).is_none() && catalog.named(SETS, name).is_some();
        let problem = |name: &String| {
            let text = format!("the WAF rules {name} were deleted, and stay because a service names them");
            let remedy = "change the service, or confirm them with `starling waf rules set`";
            Problem::warning("DeletedButNamed", text, remedy).about("record", format!("{SETS}/{name}"))
        };
        stored.named.iter().filter(is_kept).map(problem).collect()
    }

    /// The set that a service uses.
    pub fn set_of(&self, settings: &Settings) -> Option<Arc<Set>> {
        settings.set.clone().or_else(|| self.0.stored.load().sets.get(&settings.rules).cloned())
    }

    /// The sets of the mesh that this node has compiled.
    pub fn sets(&self) -> BTreeMap<String, Arc<Set>> {
        self.0.stored.load().sets.clone()
    }

    /// Why this node does not use the latest version of a set, by its name.
    pub fn failures(&self) -> BTreeMap<String, String> {
        self.0.stored.load().failures.clone()
    }

    /// The exclusions that were added at run time, by service.
    pub fn exclusions(&self) -> BTreeMap<String, Vec<Exclusion>> {
        self.0.stored.load().exclusions.clone()
    }

    /// Lines for `problems` in the status, given the services that have a firewall.
    pub fn problems<'a>(&self, services: impl Iterator<Item = (&'a str, &'a Settings)>) -> Vec<String> {
        Problem::lines(self.diagnosis(services))
    }

    pub fn diagnosis<'a>(&self, services: impl Iterator<Item = (&'a str, &'a Settings)>) -> Vec<Problem> {
        let stored = self.0.stored.load();
        let failed = stored.failures.iter().map(|(name, why)| match stored.sets.contains_key(name) {
            true => format!("the node keeps the previous WAF rules {name}: {why}"),
            false => format!("the node cannot use the WAF rules {name}: {why}"),
        });
        let failed = failed.map(|text| {
            let remedy = "correct them, and run `starling waf rules set`";
            Problem::warning("WafRulesInvalid", text, remedy)
                .terse()
                .quoting("a set of WAF rules cannot be used")
        });
        let lacking = services.filter(|(_, settings)| self.set_of(settings).is_none());
        let lacking = lacking.map(|(service, Settings { rules, mode, .. })| {
            let effect =
                if *mode == crate::Mode::Block { "answers misses with 503" } else { "inspects nothing" };
            let text = format!("service {service} {effect}, because it lacks the WAF rules {rules}");
            Problem::warning("WafRulesMissing", text, "see `starling waf rules set`")
                .about("service", service)
        });
        failed.chain(lacking).collect()
    }

    async fn reload(&self, named: Option<BTreeSet<String>>, catalog: watch::Receiver<Arc<Catalog>>) {
        let firewall = self.clone();
        // A panic is reported by the runtime, and leaves all as it was.
        let _ = spawn_blocking(move || firewall.load(named, &catalog)).await;
    }

    fn load(&self, named: Option<BTreeSet<String>>, catalog: &watch::Receiver<Arc<Catalog>>) {
        let _loading = self.0.loading.lock();
        let (catalog, earlier) = (Arc::clone(&catalog.borrow()), self.0.follower.settled());
        let before = self.0.stored.load_full();
        let mut stored =
            Stored { named: named.unwrap_or_else(|| before.named.clone()), ..Stored::clone(&before) };
        let mut names = &stored.named | &before.named;
        names.extend(catalog.changed_records(&earlier, SETS).into_iter().map(str::to_owned));
        for name in &names {
            let value = stored.archive(&catalog, name);
            if value == before.archive(&earlier, name) {
                continue;
            }
            stored.failures.remove(name);
            match value.map(|value| accepted(|| Set::compile(&Files::of_record(value)?))) {
                None => drop(stored.sets.remove(name)),
                Some(Ok(set)) => drop(stored.sets.insert(name.to_owned(), set)),
                Some(Err(why)) => {
                    tracing::error!(set = name, why, "a set of WAF rules does not go live");
                    stored.failures.insert(name.to_owned(), why);
                }
            }
        }
        stored.exclusions.clear();
        for record in catalog.records(EXCLUSIONS) {
            let (Some((service, _)), Some(value)) = (record.key.split_once('/'), &record.value) else {
                continue;
            };
            match serde_json::from_str::<Exclusion>(value) {
                Ok(exclusion) => stored.exclusions.entry(service.to_owned()).or_default().push(exclusion),
                Err(error) => tracing::warn!(key = record.key, %error, "a WAF exclusion is left out"),
            }
        }
        self.0.stored.store(Arc::new(stored));
        self.0.follower.settle(catalog);
    }
}

impl Stored {
    fn archive<'a>(&self, catalog: &'a Catalog, name: &str) -> Option<&'a str> {
        if self.named.contains(name) { catalog.named(SETS, name) } else { catalog.value(SETS, name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn records_of_the_first_format_are_read_and_an_unknown_member_voids_an_exclusion() {
        let archive = "H4sIAAAAAAACA0vUS87PS2OgKTAAAjMTEzANBOi0gYGhMYINEjc0MDIzY1AwYKADKC0uSSwCWk8NTyJ7boiA4NRkv/ySjMy8dC6GUTAKRsEoGAUjBwAAW7k3qAAIAAA=";
        assert!(Files::of_record(archive).is_ok());
        let (firewall, records) = (Firewall::default(), Records::in_memory());
        for (kind, key, value) in [
            (SETS, "crs", archive),
            (EXCLUSIONS, "wiki/1", r#"{"rules":[942100],"path":"/api.php","parameter":"text"}"#),
            (EXCLUSIONS, "wiki/2", r#"{"rules":[942100],"weekday":"Monday"}"#),
        ] {
            records.set(kind, key, Some(value.to_owned()), None).await.unwrap();
        }
        firewall.catch_up(&records).await;
        let [exclusion] = &firewall.exclusions()["wiki"][..] else { panic!("one exclusion is known") };
        assert_eq!(exclusion.part(), Some(("parameter", "text")));
        assert!(firewall.sets().is_empty() && firewall.failures()["crs"].contains("a.conf"));
    }
}
