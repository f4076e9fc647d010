//! Merges the services of the file with those set at run time.
//!
//! The latest run-time change or deletion by [`Hlc`] overrides the file's service of that name. A service from
//! `--origin` survives a deletion. If two run-time services claim a host, the one set first wins on all nodes, and the
//! other is not served at all. The file's services keep their hosts on their own node.
//!
//! A change can only affect services that are linked to it by contested hosts, so only those are looked at again.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use starling_base::memory::patterns::accepted;
use starling_edge::{ServiceSettings, Staged, StagedChange};
use starling_proto::purge::{Catalog, Hlc, ServiceChange, kinds::GRANT};

use super::{
    definition::FROM_FILE,
    staging::{STAGED, StagedRecord},
};

/// Parses a definition. The error is a message for the operator.
pub type Parse = Box<dyn Fn(&str, &str) -> Result<ServiceSettings, String> + Send>;

/// The known services and their sources.
pub struct Registry {
    file: HashMap<String, Arc<ServiceSettings>>,
    parse: Parse,
    overrides: HashMap<String, Override>,
    /// The catalog that the overrides reflect.
    applied: Catalog,
    /// For each host, the services that ask for it.
    claims: HashMap<String, Vec<String>>,
    /// Services that may have changed since [`Self::take_changed`].
    changed: BTreeSet<String>,
    /// The region and the PoP of this node.
    place: (String, String),
    /// The changes that are staged there.
    staged: HashMap<String, (Arc<StagedChange>, ServiceSettings)>,
}

/// The latest run-time change of a service.
struct Override {
    /// `None` means that the service is deleted.
    definition: Option<String>,
    /// The error from parsing the definition.
    problem: Option<String>,
    /// The last valid definition, with its timestamp.
    parsed: Option<(Hlc, Arc<ServiceSettings>)>,
}

/// A known service and its state.
#[derive(Clone, Debug, PartialEq)]
pub struct Listed {
    pub name: String,
    /// The run-time definition, unless the service comes from the file.
    pub definition: Option<String>,
    /// The effective settings, or `None` if the service is not served.
    pub settings: Option<Arc<ServiceSettings>>,
    /// Why the service, or its latest definition, is not served.
    pub problem: Option<String>,
}

impl Registry {
    /// A registry of the file's services.
    pub fn new(file: Vec<ServiceSettings>, parse: Parse) -> Self {
        let (overrides, applied, claims, changed, place, staged) = Default::default();
        let mut registry =
            Self { file: HashMap::new(), parse, overrides, applied, claims, changed, place, staged };
        registry.replace_file(file);
        registry
    }

    /// The services of the file, overridden or not.
    pub fn file(&self) -> &HashMap<String, Arc<ServiceSettings>> {
        &self.file
    }

    /// The file's services that the mesh has deleted, or else those that it has redefined.
    pub fn overridden(&self, is_deleted: bool) -> impl Iterator<Item = &String> {
        let is_overridden = move |name: &&String| {
            !self.file[*name].is_given
                && self.overrides.get(*name).is_some_and(|set| set.definition.is_none() == is_deleted)
        };
        self.file.keys().filter(is_overridden).collect::<BTreeSet<_>>().into_iter()
    }

    /// Replaces the file's services after a reload.
    pub fn replace_file(&mut self, file: Vec<ServiceSettings>) {
        let mut gone: BTreeSet<String> = self.file.keys().cloned().collect();
        for settings in file {
            let name = settings.name.clone();
            gone.remove(&name);
            if self.file.get(&name).is_none_or(|known| **known != settings) {
                self.edit(&name, |registry| drop(registry.file.insert(name.clone(), Arc::new(settings))));
            }
        }
        for name in gone {
            self.edit(&name, |registry| drop(registry.file.remove(&name)));
        }
    }

    /// Applies the catalog's changes. Each definition is parsed once.
    pub fn apply(&mut self, catalog: &Catalog) {
        let before = std::mem::replace(&mut self.applied, catalog.clone());
        for name in catalog.changed_services(&before) {
            self.edit(name, |registry| {
                let parsed = registry.overrides.remove(name).and_then(|overrides| overrides.parsed);
                if let Some(change) =
                    catalog.service(name).filter(|change| change.definition.as_deref() != Some(FROM_FILE))
                {
                    registry.overrides.insert(name.to_owned(), registry.read(change, parsed));
                }
            });
        }
        for name in
            catalog.changed_services(&before).into_iter().chain(catalog.changed_records(&before, STAGED))
        {
            self.read_staged(name);
        }
        for name in catalog.changed_records(&before, GRANT.name) {
            self.retry(name);
        }
    }

    /// Sets the PoP whose staged changes this node serves.
    pub fn place_at(&mut self, region: &str, pop: &str) {
        self.place = (region.to_owned(), pop.to_owned());
        for record in self.applied.clone().records(STAGED) {
            self.read_staged(&record.key);
        }
    }

    /// Drops a staged change, and returns whether it was served.
    pub fn withdraw(&mut self, name: &str, id: &str) -> bool {
        let is_served = self.staged.get(name).is_some_and(|(change, _)| change.id == id);
        if is_served {
            self.staged.remove(name);
            self.retry(name);
        }
        is_served
    }

    /// The settings that this node's clients get in place of these.
    pub fn with_staged(&self, unstaged: Arc<ServiceSettings>) -> Arc<ServiceSettings> {
        match self.staged.get(&unstaged.name) {
            // The file of this node may differ from that of the node that checked the change.
            Some((change, settings)) if unstaged.mesh_wide_difference(settings).is_none() => {
                let reach = unstaged.reach.clone();
                let staged = Some(Staged { change: Arc::clone(change), unstaged });
                Arc::new(ServiceSettings { staged, reach, ..settings.clone() })
            }
            _ => unstaged,
        }
    }

    pub fn parse(&self, name: &str, definition: &str) -> Result<ServiceSettings, String> {
        (self.parse)(name, definition)
    }

    /// The services that ask for a host.
    pub fn claimants(&self, host: &str) -> impl Iterator<Item = &String> + use<'_> {
        self.claims.get(host).into_iter().flatten()
    }

    /// Includes a service in the next [`Self::take_changed`].
    pub fn retry(&mut self, name: &str) {
        self.changed.insert(name.to_owned());
    }

    /// The names that may have changed since the last call, with all that compete with them for hosts.
    pub fn take_changed(&mut self) -> Vec<String> {
        let mut names = std::mem::take(&mut self.changed);
        let mut open: Vec<String> = names.iter().cloned().collect();
        while let Some(name) = open.pop() {
            let hosts = self.wanted(&name).into_iter().flat_map(|(_, settings)| &settings.hosts);
            let rivals = hosts.filter_map(|host| self.claims.get(host)).flatten();
            open.extend(rivals.filter(|rival| names.insert((*rival).clone())).cloned());
        }
        names.into_iter().collect()
    }

    /// Resolves the names from [`Self::take_changed`], without deleted ones. The file's services come first, then
    /// run-time ones from oldest to newest.
    pub fn list_of(&self, names: &[String]) -> Vec<Listed> {
        let mut wanted: Vec<_> = names.iter().filter_map(|name| self.wanted(name)).collect();
        wanted.sort_by_key(|(at, _)| *at);
        let mut of_file = HashMap::new();
        let mut of_mesh = HashMap::new();
        let mut list = Vec::new();
        for (at, settings) in wanted {
            // The mesh's services compete among themselves first, so that all nodes agree on the winner.
            let mut taken = first_taken(settings, &of_mesh);
            if taken.is_none() {
                taken = first_taken(settings, &of_file);
                let owners = if at.is_some() { &mut of_mesh } else { &mut of_file };
                owners.extend(settings.hosts.iter().map(|host| (host.as_str(), settings.name.as_str())));
            }
            list.push(self.of_mesh(
                &settings.name,
                Some(settings),
                taken.map(|(host, owner)| lost(host, owner)),
            ));
        }
        let is_unknown = |name: &&String| {
            self.wanted(name).is_none()
                && self.overrides.get(*name).is_some_and(|overrides| overrides.definition.is_some())
        };
        list.extend(names.iter().filter(is_unknown).map(|name| self.of_mesh(name, None, None)));
        list
    }

    #[cfg(test)]
    pub fn list(&self) -> Vec<Listed> {
        self.list_of(&Vec::from_iter(BTreeSet::from_iter(
            self.file.keys().chain(self.overrides.keys()).cloned(),
        )))
    }

    /// Checks that a definition parses and its hosts are free. The claims of a service that lost a conflict count too,
    /// or an update of the winner would transfer the hosts.
    pub fn check(&self, name: &str, definition: &str) -> Result<ServiceSettings, String> {
        let settings = (self.parse)(name, definition)?;
        for host in &settings.hosts {
            if let Some(owner) = self.claimants(host).find(|owner| *owner != name) {
                return Err(format!(
                    "service {name}: hosts: {host:?} belongs to the service {owner:?} already"
                ));
            }
        }
        Ok(settings)
    }

    /// The effective settings of a name, with their timestamp if set at run time. The file's settings apply if no
    /// run-time definition has ever parsed here.
    pub fn wanted(&self, name: &str) -> Option<(Option<Hlc>, &Arc<ServiceSettings>)> {
        let of_file = self.file.get(name).map(|settings| (None, settings));
        match self.overrides.get(name) {
            Some(Override { parsed: Some((at, settings)), .. }) => Some((Some(*at), settings)),
            Some(Override { definition: None, .. }) => of_file.filter(|(_, settings)| settings.is_given),
            _ => of_file,
        }
    }

    /// Changes what is known of one name, and keeps the claims in step.
    fn edit(&mut self, name: &str, change: impl FnOnce(&mut Self)) {
        let hosts = |registry: &Self| {
            registry.wanted(name).map(|(_, settings)| settings.hosts.clone()).unwrap_or_default()
        };
        for host in hosts(self) {
            let mut rivals = self.claims.remove(&host).unwrap_or_default();
            rivals.retain(|rival| rival != name);
            if !rivals.is_empty() {
                self.changed.extend(rivals.iter().cloned());
                self.claims.insert(host, rivals);
            }
        }
        change(self);
        for host in hosts(self) {
            self.claims.entry(host).or_default().push(name.to_owned());
        }
        self.changed.insert(name.to_owned());
    }

    fn read_staged(&mut self, name: &str) {
        if self.staged.remove(name).is_some() {
            self.retry(name);
        }
        let record = StagedRecord::running(&self.applied, name)
            .filter(|record| record.is_at(&self.place.0, &self.place.1));
        let Some(StagedRecord { id, definition: Some(definition), .. }) = record else { return };
        match accepted(|| self.parse(name, &definition)) {
            Ok(settings) => {
                self.staged.insert(name.to_owned(), (Arc::new(StagedChange::new(id)), settings));
                self.retry(name);
            }
            Err(why) => tracing::error!(service = name, why, "this node cannot parse a staged definition"),
        }
    }

    fn read(&self, change: &ServiceChange, before: Option<(Hlc, Arc<ServiceSettings>)>) -> Override {
        let (parsed, problem) = match change
            .definition
            .as_deref()
            .map(|text| accepted(|| self.parse(&change.name, text)))
        {
            None => (None, None),
            Some(Ok(settings)) => (Some((change.at, Arc::new(settings))), None),
            Some(Err(why)) => {
                tracing::error!(service = change.name, why, "this node cannot parse a service definition");
                (before, Some(why))
            }
        };
        Override { definition: change.definition.clone(), problem, parsed }
    }

    fn of_mesh(&self, name: &str, settings: Option<&Arc<ServiceSettings>>, lost: Option<String>) -> Listed {
        let overrides = self.overrides.get(name);
        let misread = overrides.and_then(|overrides| overrides.problem.as_ref()).map(|why| match settings {
            Some(_) => format!(
                "this node keeps the previous settings, because it does not understand the definition: {why}"
            ),
            None => format!("this node does not understand the definition: {why}"),
        });
        let is_deleted =
            overrides.is_some_and(|overrides| overrides.definition.is_none()) && settings.is_some();
        let kept = is_deleted.then(|| {
            "the mesh has deleted it, and this node serves it as long as it is started with --origin"
                .to_owned()
        });
        Listed {
            name: name.to_owned(),
            definition: overrides.and_then(|overrides| overrides.definition.clone()),
            settings: if lost.is_none() { settings.cloned() } else { None },
            problem: lost.or(misread).or(kept),
        }
    }
}

fn first_taken<'a>(
    settings: &'a ServiceSettings,
    owners: &HashMap<&str, &'a str>,
) -> Option<(&'a str, &'a str)> {
    settings.hosts.iter().find_map(|host| Some((host.as_str(), *owners.get(host.as_str())?)))
}

fn lost(host: &str, owner: &str) -> String {
    format!("it is not served: the host {host:?} belongs to the service {owner:?}, which was set before it")
}
