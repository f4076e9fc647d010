//! What the API, the status and `doctor` learn about this node's settings.

use std::{net::IpAddr, time::Duration};

use futures_util::future::BoxFuture;
use ipnet::IpNet;
use starling_anycast::dns::ZoneSettings;
use starling_api::doctor::Finding;
use starling_base::{
    metrics::{By, Collector, Scrape, expose},
    problem::Problem,
};
use starling_proto::{AddressClass, purge::kinds::SETTING, roster::Roster, traffic::PopName};
use starling_state::settings::{
    self, Applier, Checked, Departure,
    DepartureState::{self, Added, Failed, Overridden, Pending},
};

use super::Settings;
use crate::config::{
    Config,
    shared::{self, SECTIONS, Shared},
};

/// A change waits this long for its downloads.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(4);
/// These work if only some nodes have them.
const MAY_DIFFER: [&str; 3] = ["dns", "pops", "alerts"];

impl Settings {
    pub(crate) fn diagnosis(&self) -> Vec<Problem> {
        let problem = |Departure { section, state, text, .. }| {
            let problem = match state {
                Overridden => {
                    let remedy = "remove that from the file, and run `starling reload`";
                    Problem::warning("SettingOverridden", text, remedy).without_alert()
                }
                Failed => {
                    let remedy = "`starling settings` has the details; correct the section, or roll it back";
                    Problem::failure(
                        "SettingFailing",
                        format!("the section {section} is not in effect: {text}"),
                        remedy,
                    )
                }
                _ => return None,
            };
            Some(problem.about("section", section).in_check("configuration"))
        };
        self.departures().into_iter().filter_map(problem).collect()
    }

    /// The sections that other nodes have otherwise, and the nodes that ignore the mesh's.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let (catalog, own, me) =
            (self.0.records.catalog(), self.0.public.borrow().sections.clone(), (self.0.view)().me);
        let (mut roster, mut findings) = (Roster::of(&catalog), Vec::new());
        roster.nodes.remove(&me);
        for name in SECTIONS.iter().map(|section| section.name) {
            let is_set = catalog.value(SETTING.name, name).is_some();
            let hash = own.get(name).filter(|_| !is_set && !MAY_DIFFER.contains(&name));
            findings.extend(roster.nodes.values().find_map(|other| {
                let (problem, remedy) = match &other.public {
                    None if is_set => {
                        (format!("{} ignores the section {name} of the mesh", other.claim.name), "upgrade it")
                    }
                    Some(public) if hash.is_some() && public.sections.get(name) != hash => (
                        format!(
                            "the section {name} of this node's file differs from that of {}",
                            other.claim.name
                        ),
                        "set it for all nodes with `starling settings set`, and remove it from the files",
                    ),
                    _ => return None,
                };
                Some(Finding::warning("configuration", problem, remedy))
            }));
        }
        findings
    }

    /// The networks in which clients reach the mesh through this node's routes or the mesh's DNS. It blocks.
    pub(crate) fn announced(&self) -> Vec<IpNet> {
        let anycast = self.0.state.lock().config.anycast.clone().unwrap_or_default();
        let mut addresses = self.0.public.borrow().addresses.clone();
        for (_, pop) in anycast.pops {
            addresses
                .extend(pop.ipv4.into_iter().map(IpAddr::V4).chain(pop.ipv6.into_iter().map(IpAddr::V6)));
        }
        anycast.routes.prefixes.into_iter().chain(addresses.into_iter().map(IpNet::from)).collect()
    }

    pub(super) fn departure(&self, section: &str, state: DepartureState, text: String) -> Departure {
        Departure::new(&self.0.node, section, state, text)
    }

    /// What the node's own configuration does to a section.
    pub(super) fn of_file(&self, section: &Shared, config: &Config, text: Option<&str>) -> Option<Departure> {
        let [added, overridden] = section.own_keys(config, text).map(|keys| keys.join("`, `"));
        let (state, text) = match section.lacks(config).filter(|_| text.is_none()) {
            Some(key) => {
                (Failed, format!("the node's file has the table, but neither it nor the mesh sets `{key}`"))
            }
            None if !overridden.is_empty() => {
                (Overridden, format!("the node's file overrides `{overridden}` of the mesh"))
            }
            None if !added.is_empty() => (Added, format!("the node's file sets `{added}`")),
            None => return None,
        };
        Some(self.departure(section.name, state, text))
    }

    fn warnings(&self, section: &str, config: &Config) -> Vec<String> {
        let (services, view, catalog) =
            (self.0.edge.current_services(), (self.0.view)(), self.0.records.catalog());
        let exists = |name: &PopName| {
            let mut claims = view.members.values().map(|member| &member.profile.ticket.claim);
            claims
                .any(|claim| claim.pop == name.pop && (name.region.is_empty() || claim.region == name.region))
        };
        match section {
            "dns" => {
                let nodes = Roster::of(&catalog).nodes;
                let is_nearby = |address: &IpAddr| AddressClass::of(*address).is_nearby();
                let private = nodes
                    .values()
                    .filter(|node| node.public.iter().flat_map(|public| &public.addresses).any(is_nearby));
                let remedy = "set `node.public_addresses` in its file, or addresses for its PoP";
                let mut all = Vec::from_iter(
                    private.map(|node| format!("{} has a private address: {remedy}", node.claim.name)),
                );
                if !config.has_places() && catalog.value(SETTING.name, "geo").is_none() {
                    all.push("the mesh has no GeoIP file, so DNS places only measured networks".to_owned());
                }
                all
            }
            "acme" if config.front.https.is_empty() => {
                vec![format!("{} has no listener for HTTPS: set `node.https` in its file", self.0.node)]
            }
            "pops" => {
                let absent =
                    config.anycast.iter().flat_map(|anycast| &anycast.pops).filter(|(name, _)| !exists(name));
                absent.map(|(name, _)| format!("no node is in the PoP {}", name.pop)).collect()
            }
            "purge_forward" => {
                let absent =
                    config.purge_forward.iter().filter(|target| services.by_name(&target.service).is_none());
                absent.map(|target| format!("there is no service {}", target.service)).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Applier for Settings {
    fn requires_token(&self) -> bool {
        *self.0.requires_token.lock()
    }

    fn sections(&self) -> Vec<&'static str> {
        SECTIONS.iter().map(|section| section.name).collect()
    }

    fn check(&self, text: &str) -> Result<Checked, String> {
        let (mut config, mut checked) = (self.0.state.lock().config.clone(), Checked::default());
        checked.sections = shared::check(&mut config, text).map_err(|error| error.to_string())?;
        checked.warnings =
            checked.sections.iter().flat_map(|(name, _)| self.warnings(name, &config)).collect();
        if checked.sections.iter().any(|(name, _)| *name == "geo") && !config.has_places() {
            self.check_deletion("geo")?;
        }
        checked.warnings.extend(config.notes);
        Ok(checked)
    }

    fn check_deletion(&self, section: &str) -> Result<Vec<String>, String> {
        let (edge, is_in_file) = (&self.0.edge, self.0.public.borrow().sections.contains_key(section));
        let warning = match section {
            _ if is_in_file => None,
            "geo" if edge.current_services().needs().1 => {
                return Err("rules read the client's country or network, and need a GeoIP file".to_owned());
            }
            "dns" if edge.steering().has_dns_names() => Some("no DNS server is left for `steering.names`"),
            "acme" => Some("ordered certificates are served until they end, and are not renewed"),
            _ => None,
        };
        Ok(Vec::from_iter(warning.map(str::to_owned)))
    }

    fn outline(&self, text: &str) -> Vec<String> {
        shared::outline(text)
    }

    fn settle(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.refresh(None).await;
            self.0.routes.refresh().await;
            let mut rounds = self.0.downloaded.subscribe();
            let done = async { while self.is_downloading() && rounds.changed().await.is_ok() {} };
            // A longer download is a departure.
            let _ = tokio::time::timeout(DOWNLOAD_WAIT, done).await;
        })
    }

    fn departures(&self) -> Vec<Departure> {
        let mut all = self.0.departures.lock().clone();
        all.extend(self.0.routes.failure().map(|why| self.departure("dns", Failed, why)));
        if self.is_downloading() {
            all.push(self.departure("geo", Pending, "the node is downloading".to_owned()));
        } else {
            all.extend(
                self.0.downloaded.borrow().1.iter().map(|why| self.departure("geo", Failed, why.clone())),
            );
        }
        all
    }

    fn zones(&self) -> Vec<ZoneSettings> {
        self.0.routes.zones.all()
    }
}

impl Collector for Settings {
    fn collect(&self, out: &mut Scrape) {
        let catalog = self.0.records.catalog();
        let version =
            |name| catalog.value(SETTING.name, name).and_then(|_| settings::versions(&catalog, name).1);
        let versions = SECTIONS.each_ref().map(|section| (section.name, version(section.name).unwrap_or(0)));
        expose! { out;
            /// The version of each section of the mesh's settings that this node has received, or 0 if it is not set.
            gauge starling_settings_version = By("section", versions);
        }
    }
}
