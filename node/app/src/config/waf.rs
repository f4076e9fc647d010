//! Compiles the WAF rules in the directories that services name.

use std::{collections::HashMap, sync::Arc};

use starling_firewall::{Files, Set};
use starling_proto::settings::Section;
use starling_service::settings::ServiceSettings;

/// Reads each directory once. A set that fails is a problem of the configuration, so a reload keeps the previous one.
pub(super) fn compile(services: &mut [ServiceSettings], root: &Section<'_>) {
    let mut sets = HashMap::new();
    for (service, section) in services.iter_mut().zip(root.at("services").items()) {
        let Some(waf) = service.waf.as_mut().map(Arc::make_mut) else { continue };
        let Some(directory) = waf.directory() else { continue };
        let set = sets.entry(directory.to_owned()).or_insert_with(|| Set::compile(&Files::read(directory)?));
        waf.set = section.ok("waf.rules", set.clone());
        for (exclusion, item) in waf.exclusions.iter().zip(section.at("waf.exclusions").items()) {
            item.ok("rules", waf.set.iter().try_for_each(|set| set.check(exclusion)));
        }
    }
}
