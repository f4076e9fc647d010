//! Origin rules.
//!
//! Cloudflare merges the settings of all rules that match, and in Starling the last rule with origins wins. So a rule is followed by
//! one for each choice of earlier rules that supply what it leaves open.

use http::Uri;
use serde::Deserialize;
use serde_json::json;

use super::{
    condition::all,
    step::{Step, Verdict},
};

/// One rule of Cloudflare becomes at most so many.
const COMBINATIONS_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Route {
    host_header: Option<String>,
    #[serde(default)]
    origin: Origin,
    sni: Option<Sni>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Origin {
    host: Option<String>,
    port: Option<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Sni {
    value: String,
}

/// The origin's host and port, `Host`, and the name in SNI.
type Overrides = [Option<String>; 4];

pub(super) fn translate(steps: &mut [Step], default: &Uri) {
    let mut earlier = Vec::new();
    for step in steps {
        let translate = |step: &mut Step| {
            let Route { host_header, origin, sni } = step.parameters("route")?;
            if let Some(host) = &origin.host {
                if !starling_proto::settings::formats::is_dns_name(host) {
                    return Err(format!("{host:?} is not the name of a host"));
                }
                step.note(
                    Verdict::Differs,
                    format!("public DNS must give the origin's own address for {host}"),
                );
            }
            let own = [
                origin.host,
                origin.port.map(|port| port.to_string()),
                host_header,
                sni.map(|sni| sni.value),
            ];
            let own = (step.when.known()?, own);
            let mut merged = Vec::new();
            combine(own.clone(), &earlier, &mut merged)?;
            for (when, [host, port, host_header, sni]) in merged {
                // The origin's port does not apply to another host.
                let default_port = if host.is_none() { default.port() } else { None };
                let port = port.or(default_port.map(|port| port.to_string()));
                let url = format!(
                    "{}://{}{}",
                    default.scheme_str().unwrap_or_default(),
                    host.as_deref().or(default.host()).unwrap_or_default(),
                    port.map(|port| format!(":{port}")).unwrap_or_default()
                );
                let names = (host_header.is_some() || sni.is_some())
                    .then(|| json!({ "host_header": host_header, "sni": sni }));
                step.add(&when, json!({ "origins": [url], "origin": names }));
            }
            earlier.push(own);
            Ok(())
        };
        step.attempt(translate, Step::close);
    }
}

/// Adds a rule, and then its combinations with earlier ones. Of those that match a request, the last has Cloudflare's result.
fn combine(
    (when, own): (String, Overrides),
    earlier: &[(String, Overrides)],
    merged: &mut Vec<(String, Overrides)>,
) -> Result<(), String> {
    if merged.len() == COMBINATIONS_MAX {
        return Err(
            "it merges with earlier rules in too many ways: give each rule all its settings".to_owned()
        );
    }
    merged.push((when.clone(), own.clone()));
    for (index, (other_when, other)) in earlier.iter().enumerate() {
        let both: Overrides = std::array::from_fn(|at| own[at].clone().or_else(|| other[at].clone()));
        if both != own {
            combine((all([&when, other_when]), both), &earlier[..index], merged)?;
        }
    }
    Ok(())
}
