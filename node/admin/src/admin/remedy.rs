//! The rule that `/v1/why` offers. It covers only the path that was asked about, and says what it risks.
//!
//! | the nodes have seen | the rule | it applies to |
//! | --- | --- | --- |
//! | an asset without a lifetime | `default_ttl` | all visitors if the preset has the node confirm it, and else guests |
//! | an asset that is revalidated at each use | `ttl` | guests, since a `ttl` shares a member's response at once |
//! | variants that differ in harmless cookies | `drop_harmless_cookies` | all visitors |
//!
//! Nothing else gets a rule, and [`Evidence`] says why. Nor is a rule offered that would not act on the request.

use std::sync::Arc;

use starling_api::why::{OfferedRule, RuleKeys};
use starling_base::{handler::Request, tasks::spawn_blocking};
use starling_edge::{ALL, Evidence, Protection, ServiceSettings, Simulator};
use starling_proto::{
    Authority,
    cache::{endings, path},
};
use starling_rules::language::quote;

use super::{AdminState, Answer};

/// A popular file gets nearly all its hits from this, and a deployment shows soon.
const LIFETIME: &str = "1m";
const IS_GUEST: &str = "not http.request.has_unknown_cookie and not http.request.forwards_authorization";
/// No operator is likely to have set this lifetime.
const TRIAL_TTL_MS: u64 = 1_237;

const RISK_OF_LIFETIME: &str = "A new version of the file shows up to a minute late, unless you purge it. Whoever the \
    rule applies to gets what a guest got, so do not add it if the origin guards the file by address or by a link that expires, \
    or makes it for each visitor. For more paths, a lifetime would also hide edits and deletions, and `ttl` would give the \
    files of members to guests.";
const RISK_OF_DROPPED_COOKIES: &str = "At this path the origin no longer gets the cookies of analytics and consent, so \
    do not add the rule if the response depends on one of them.";

fn to_toml(keys: &RuleKeys) -> String {
    format!("[[rules]]\n{}", toml::to_string(keys).expect("texts and flags are TOML"))
}

/// What speaks for a rule.
#[derive(Clone, Copy)]
pub(super) enum Ground {
    Response(Evidence),
    /// The request misses the stored variants only by its harmless cookies.
    HarmlessCookies,
}

pub(super) async fn offer(
    state: &AdminState,
    request: Request,
    ground: Ground,
) -> Answer<Option<OfferedRule>> {
    let services = state.edge()?.current_services();
    let Some(service) = services.for_authority(&request.authority) else { return Ok(None) };
    let Some(offered) = write_rule(&service.settings, &request, ground) else { return Ok(None) };

    let is_present = service.settings.rules.iter().any(|rule| rule.when.text() == offered.definition.when);
    if is_present || !would_act(state, &service.settings, &offered.definition, request).await? {
        return Ok(None);
    }
    Ok(Some(offered))
}

/// Whether the rule, as the last one, would act on the request. An earlier rule may rewrite the path or end the list, the path
/// may be ambiguous, and the request may be a member's. The trial sets a `ttl`, since the explanation shows whether that holds.
async fn would_act(
    state: &AdminState,
    service: &ServiceSettings,
    rule: &RuleKeys,
    request: Request,
) -> Answer<bool> {
    let trial = RuleKeys { ttl: Some(format!("{TRIAL_TTL_MS}ms")), default_ttl: None, ..rule.clone() };
    let Ok(parsed) = state.editor.parse(ALL, &to_toml(&trial)) else { return Ok(false) };
    let rules = service.rules.iter().chain(&*parsed.rules).cloned().collect();
    let changed = Arc::new(ServiceSettings { rules, ..service.clone() });

    let edge = state.edge()?;
    let services = edge.current_services();
    let protection = Protection::clone(&edge.protection());
    let simulation = spawn_blocking(move || {
        let (services, _) = services.update(&[], vec![changed]);
        let explanation = Simulator::new(services, protection).explain(request, 0).unwrap_or_default();
        !explanation.bypass && explanation.ttl_ms == Some(TRIAL_TTL_MS)
    });
    Ok(simulation.await?)
}

fn write_rule(service: &ServiceSettings, request: &Request, ground: Ground) -> Option<OfferedRule> {
    let path = path::normalised(&request.target);
    let mut when = format!("http.request.uri.path eq {}", quote(&path));
    // Another host may have other content at this path.
    if !matches!(&service.hosts[..], [host] if !host.contains('*')) {
        let host = Authority::split(&request.authority).name().to_ascii_lowercase();
        when = format!("http.host eq {} and {when}", quote(&host));
    }
    // Members with a session keep their revalidated copies. No condition can see a key in a header, so its holder bypasses the cache.
    let for_guests = RuleKeys {
        when: format!("{when} and {IS_GUEST}"),
        bypass_credentials: Some(true),
        ..RuleKeys::default()
    };
    let for_all = RuleKeys { when, ..RuleKeys::default() };
    let lifetime = Some(LIFETIME.to_owned());

    let (definition, risk) = match ground {
        Ground::HarmlessCookies => {
            (RuleKeys { drop_harmless_cookies: Some(true), ..for_all }, RISK_OF_DROPPED_COOKIES)
        }
        Ground::Response(Evidence::None) => return None,
        // The query of any other path may choose among all kinds of content, as that of `/download.php` does.
        Ground::Response(_) if !endings::is_script_style_or_font(&path) => return None,
        Ground::Response(Evidence::AssetWithoutLifetime) => {
            let audience = if service.policy.confirms_default_ttl { for_all } else { for_guests };
            (RuleKeys { default_ttl: lifetime, ..audience }, RISK_OF_LIFETIME)
        }
        Ground::Response(Evidence::AssetAlwaysRevalidated) => {
            (RuleKeys { ttl: lifetime, ignore_no_cache: Some(true), ..for_guests }, RISK_OF_LIFETIME)
        }
    };
    Some(OfferedRule { toml: to_toml(&definition), definition, risk: risk.to_owned() })
}
