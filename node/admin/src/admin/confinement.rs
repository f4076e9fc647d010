//! Keeps an editor's definition within its service.
//!
//! An editor may keep whatever leads outside the service, since an administrator has put it there, and may add two such things: a host
//! that is nobody else's, and a public origin that proves its name by TLS. A check of addresses alone would not hold: the editor's DNS
//! can later lead to a local port or to another service's origin. Those have no certificate for the editor's name.
//!
//! No definition from the API names files or sockets, whoever writes it.

use std::{collections::BTreeSet, time::Duration};

use http::Uri;
use starling_edge::ServiceSettings;
use starling_origin::{PoolSettings, Sni};
use starling_proto::{Authority, settings::formats::is_dns_name};
use starling_rules::{facts::Fact, language::Uses};
use starling_state::services::FROM_FILE;

use super::{Answer, Api, ApiError, Permit};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// An origin, with the keys that decide which server and which of its sites answer.
#[derive(PartialEq)]
struct Server<'a> {
    url: &'a str,
    host_header: Option<&'a str>,
    sni: &'a Sni,
    is_verified: bool,
    redirects: &'a [String],
}

/// Refuses a definition that the caller may not give this service.
pub(super) async fn check(api: &Api, permit: &Permit, name: &str, definition: &str) -> Answer<()> {
    if permit.is_admin() {
        return Ok(());
    }
    if definition == FROM_FILE {
        return Err(refusal("return a service to the nodes' files".to_owned()));
    }
    let new = api.state.editor.parse(name, definition).map_err(ApiError::invalid)?;
    let (old, served) =
        (api.state.editor.current(name).unwrap_or_default(), api.state.edge()?.current_services());
    let others: Vec<&ServiceSettings> =
        served.iter().filter(|other| *other.name != *name).map(|other| &*other.settings).collect();
    let deadline = tokio::time::Instant::now() + LOOKUP_TIMEOUT;
    for host in compare(&old, &new, &others).map_err(refusal)? {
        let found = tokio::time::timeout_at(deadline, tokio::net::lookup_host((&*host, 0))).await;
        if !found
            .is_ok_and(|all| all.is_ok_and(|mut all| all.all(|one| starling_functions::is_remote(one.ip()))))
        {
            return Err(refusal(format!(
                "add the origin {host}, which does not resolve to public addresses"
            )));
        }
    }
    Ok(())
}

/// Refuses the condition of a function that the caller may not set.
pub(super) fn check_condition(permit: &Permit, uses: &Uses<Fact>) -> Answer<()> {
    match uses.lists.first() {
        Some(list) if !permit.is_admin() => Err(refusal(format!("read the list {list}"))),
        _ => Ok(()),
    }
}

/// Returns the names of the new origins, or what only an administrator can do.
fn compare(
    old: &ServiceSettings,
    new: &ServiceSettings,
    others: &[&ServiceSettings],
) -> Result<BTreeSet<String>, String> {
    if let Some(added) = privileges(new).difference(&privileges(old)).next() {
        return Err(added.clone());
    }
    // Other services read such a list, so neither the limit nor its condition may change.
    let bans = |service: &ServiceSettings| {
        let banning =
            service.rules.iter().filter(|rule| rule.limit.as_ref().is_some_and(|limit| limit.list.is_some()));
        Vec::from_iter(banning.map(|rule| (rule.when.clone(), rule.limit.clone())))
    };
    let granted = bans(old);
    if !bans(new).iter().all(|ban| granted.contains(ban)) {
        return Err("add or change a limit that fills a list".to_owned());
    }
    if new.steering.is_some() && new.steering != old.steering {
        return Err("change `steering`".to_owned());
    }
    let taken: BTreeSet<_> = others.iter().flat_map(|other| names(other)).collect();
    let is_free = |host: &str| {
        let mut parents = host.match_indices('.').map(|(at, _)| &host[at..]).chain([""]);
        is_domain(host)
            && !taken.contains(host)
            && !parents.any(|parent| taken.contains(&format!("*{parent}")))
    };
    if let Some(host) = new.hosts.iter().find(|host| !old.hosts.contains(host) && !is_free(host)) {
        return Err(format!(
            "add the host {host}: it is no plain domain, or another service uses or covers it"
        ));
    }
    let known: Vec<_> = servers(old).collect();
    let admit = |server: Server<'_>| match server.proven_name() {
        Some(name) if !taken.contains(&name) => Ok(name),
        Some(name) => Err(format!("add the origin {name}, which another service uses")),
        None => Err(format!(
            "add the origin {}, or change its `host_header`, `sni`, `tls_verify` or `follow_redirects`; an editor can add \
             https://DOMAIN, without a port and with `origin.sni = \"origin\"`",
            server.url
        )),
    };
    servers(new).filter(|server| !known.contains(server)).map(admit).collect()
}

/// The uses of the whole mesh's things, and of servers other than origins.
fn privileges(service: &ServiceSettings) -> BTreeSet<String> {
    let mut all: BTreeSet<_> =
        service.purge_ids.iter().map(|id| format!("add {id:?} to `purge_ids`")).collect();
    for rule in service.rules.iter() {
        let edits = rule.response_headers.iter().filter_map(|edit| edit.expression.as_ref());
        let late = edits.chain(rule.redirect.iter().map(|target| &target.expression));
        let lists = rule.uses().chain(late.map(|expression| expression.uses())).flat_map(|uses| &uses.lists);
        all.extend(lists.map(|list| format!("read the list {list}")));
        all.extend(rule.forward_auth.iter().map(|auth| format!("use {} for `forward_auth`", auth.url)));
    }
    all
}

fn servers(service: &ServiceSettings) -> impl Iterator<Item = Server<'_>> {
    let of_routes = service.routes.iter().filter_map(|route| route.pool.as_ref());
    let of_rules = service.rules.iter().filter_map(|rule| rule.pool.as_ref());
    of_routes.chain(of_rules).chain([&service.pool]).flat_map(|pool: &PoolSettings| {
        pool.origins.iter().map(move |origin| Server {
            url: &origin.url,
            host_header: pool.host_header.as_deref(),
            sni: &pool.sni,
            is_verified: pool.tls_verify,
            redirects: &pool.follow_redirects,
        })
    })
}

/// Its hosts, and the names of its origins.
fn names(service: &ServiceSettings) -> Vec<String> {
    let mut names = service.hosts.clone();
    for server in servers(service) {
        let sni = if let Sni::Name(name) = server.sni { Some(name.as_str()) } else { None };
        let authorities = [server.url.split('/').nth(2), server.host_header, sni].into_iter().flatten();
        names.extend(authorities.map(|one| Authority::split(one).name().to_ascii_lowercase()));
    }
    names
}

impl Server<'_> {
    /// The domain, if only a server with a certificate for it gets requests.
    fn proven_name(&self) -> Option<String> {
        let url: Uri = self.url.parse().ok()?;
        let name = url.authority()?.as_str().to_ascii_lowercase();
        let is_proven = url.scheme_str() == Some("https")
            && self.is_verified
            && self.redirects.is_empty()
            && match self.host_header {
                None => *self.sni == Sni::Origin,
                Some(host) => host == name && !matches!(self.sni, Sni::Name(_)),
            };
        (is_proven && is_domain(&name)).then_some(name)
    }
}

/// It is no wildcard, address or local name.
fn is_domain(host: &str) -> bool {
    let top = host.rsplit_once('.').unwrap_or_default().1;
    is_dns_name(host) && top.starts_with(char::is_alphabetic) && top != "localhost"
}

fn refusal(action: String) -> ApiError {
    ApiError::forbidden(format!("only an administrator can {action}"))
}

#[cfg(test)]
mod tests {
    use starling_origin::OriginSettings;

    use super::*;

    #[test]
    fn a_new_origin_must_prove_a_name_that_no_other_service_uses() {
        let service = |url: &str, edit: fn(&mut PoolSettings)| {
            let origins = vec![OriginSettings::at(url).unwrap()];
            let mut pool = PoolSettings { origins, sni: Sni::Origin, ..PoolSettings::default() };
            edit(&mut pool);
            ServiceSettings { pool, ..ServiceSettings::default() }
        };
        let (own, other) = (service("https://a.example", |_| {}), service("http://B.example.:81", |_| {}));
        assert_eq!(
            compare(&ServiceSettings::default(), &own, &[&other]),
            Ok(["a.example".to_owned()].into())
        );
        for host in
            "b.example b.example. c.example:8443 192.0.2.1 [2001:db8::1] 0xc0.0x201 a.localhost".split(' ')
        {
            assert!(
                compare(&own, &service(&format!("https://{host}"), |_| {}), &[&other]).is_err(),
                "{host}"
            );
        }
        let weakenings: [fn(&mut PoolSettings); 5] = [
            |pool| pool.origins[0].url = "http://a.example".to_owned(),
            |pool| pool.tls_verify = false,
            |pool| pool.sni = Sni::Host,
            |pool| pool.host_header = Some("b.example".to_owned()),
            |pool| pool.follow_redirects.push("b.example".to_owned()),
        ];
        assert!(
            weakenings.iter().all(|edit| compare(&own, &service("https://a.example", *edit), &[]).is_err())
        );
    }
}
