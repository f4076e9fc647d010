//! Finds the applications whose purges never arrive, because they send `CONNECT` instead.

use std::net::IpAddr;

use starling_base::problem::Problem;
use starling_service::service::Services;

const REMEDY: &str = "let the application purge `http://` URLs, because it takes the node for a proxy to `https://` ones; \
     for MediaWiki, set `$wgInternalServer = \"http://HOST\";` in LocalSettings.php";

/// Reports each service whose `purge_from` has one of the `clients` whose `CONNECT` was refused.
pub(super) fn diagnosis(services: &Services, clients: &[IpAddr]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for service in services.iter() {
        let name = &service.settings.name;
        let networks = &service.settings.purge_from;
        let sender =
            networks.iter().find_map(|network| clients.iter().find(|client| network.contains(*client)));
        if let Some(sender) = sender {
            let text = format!(
                "{sender}, which may purge service {name}, has sent CONNECT within the last hour, so its purges may be lost"
            );
            problems.push(Problem::warning("PurgeByConnect", text, REMEDY).about("service", name.clone()));
        }
    }
    problems
}
