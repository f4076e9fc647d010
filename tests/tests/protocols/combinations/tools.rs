//! Property 6: `why`, `rules explain`, `ring` and the access log agree with the response.

use serde_json::Value;

use super::{
    fixture::{is_hit, parameter},
    origin::{Site, unmounted},
    properties::{Report, Seen},
    visit::Visit,
};

/// What the tools said just before a request. `ring` takes no fields, so it is null for a request that has any.
pub struct Prediction {
    pub visit: Visit,
    pub why: Value,
    pub explain: Value,
    pub ring: Value,
    pub seen: Seen,
}

impl Prediction {
    pub fn debug(&self, name: &str) -> &str {
        parameter(&self.seen.response, "starling-debug", name)
    }

    pub fn check(mut self, site: &Site, log: &Value, report: &mut Report) {
        self.explain["rules"].take();
        self.why["copies"].take();
        let Self { visit, why, explain, ring, seen } = &self;
        let (response, detail, key) = (&seen.response, &*seen.detail, self.debug("key"));
        report.count("predicted keys", !key.is_empty());
        let mut check = |claim, said: &Value, holds| {
            report.check(claim, holds, || format!("{visit}\n  got  {seen} key={key}\n  said {said}"));
        };

        check("6: the log has the status", log, log["status"] == response.status);
        check(
            "6: the log has a hit",
            log,
            !response.is_hit() || log["cache"] == "hit" || log["cache"] == "stale",
        );
        check(
            "6: the log has the firewall's rule",
            log,
            detail != "waf" || log["rule"].to_string().contains("waf:"),
        );
        check(
            "6: the log has no token",
            log,
            !site.service.has(super::service::Mark::Signed)
                || !log["path"].to_string().contains("k.9999999999"),
        );
        if let Some(result) = response.header("x-cache").filter(|_| !seen.is_own()) {
            check("6: rules see a hit", log, result == "stale" || (result == "hit") == is_hit(response));
        }
        // The tools run no function and no firewall, and count nothing.
        if log["function"].is_string() {
            let is_source = site.service.has(super::service::Mark::Renders);
            check("6: why names the function", why, is_source || why["reason"] == "function");
            check(
                "6: why predicts the key",
                why,
                why["reason"] == "function" || key.is_empty() || why["key"] == key,
            );
            return check("6: explain names the function", explain, explain["origins"][0] == "function main");
        }
        if matches!(detail, "waf" | "challenge") || response.status == 429 {
            return;
        }
        check("6: why predicts a refusal", why, (why["reason"] == "answered") == seen.is_own());
        let status = seen.is_own().then_some(u64::from(response.status));
        check("6: explain predicts the status", explain, explain["status"].as_u64() == status);
        // They do not ask the origin whom it admits.
        if seen.is_own() || why["reason"] == "checked" {
            return;
        }
        let is_passed = matches!(parameter(response, "cache-status", "fwd"), "bypass" | "method");
        check(
            "6: why predicts a bypass",
            why,
            (why["reason"] == "bypass" || why["reason"] == "method") == is_passed,
        );
        // Nor do they know where the origin redirects to.
        let is_predictable = |echo: &&str| explain["status"].is_null() && !echo.contains("/storage ");
        if let Some(echo) = response.header("x-echo").filter(is_predictable) {
            check("6: explain predicts a bypass", explain, explain["bypass"] == is_passed);
            let said = site.reading(explain["target"].as_str().unwrap_or_default());
            check(
                "6: explain predicts the target",
                explain,
                echo[1..].split(' ').next().map(unmounted) == Some(unmounted(&said)),
            );
        }
        // Only a part of an object may be stored, and a stale one may be served.
        let is_whole =
            !response.joined("cache-status").contains("fwd=partial") && !detail.starts_with("stale");
        check("6: why predicts a hit", why, !is_whole || why["cached"] == is_hit(response));
        if !key.is_empty() {
            check("6: why predicts the key", why, why["key"] == key);
            check(
                "6: ring predicts the key and the owner",
                ring,
                ring.is_null() || (ring["key"] == key && ring["owner"] == self.debug("owner")),
            );
        }
    }
}
