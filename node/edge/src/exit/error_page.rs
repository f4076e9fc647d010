//! Errors for people: the operator's pages, or a plain one for browsers.
//!
//! A page holds only the status, the node's own label and the request id, so no text of a visitor can reach it.

use bytes::Bytes;
use memchr::memmem;
use starling_base::handler::ClientBody;
use starling_cache::Delivery;
use starling_outcomes::cache_result::Outcome;
use starling_service::answers::MAINTENANCE;

use super::context::Exit;

const PLAIN: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>{status} {title}</title>
<body style="font: 1rem/1.5 system-ui, sans-serif; max-width: 36rem; margin: 15vh auto; padding: 0 1rem">
<h1>{title}</h1>
<p>{advice}</p>
<p><small>Error {status} ({reason}). Request id: {request_id}</small></p>
"#;

impl Exit<'_> {
    /// Replaces the body of an error, if there is a page for it. Returns whether there is.
    pub(crate) fn apply_error_page(&self, delivery: &mut Delivery) -> bool {
        let Delivery { status, fields, body, result, .. } = delivery;
        // Scripts read the results of their purges.
        if matches!(self.request.method.as_str(), "PURGE" | "BAN") || result.has_own_body {
            return false;
        }
        let is_own = result.outcome == Outcome::Answered;
        let mut pages = self.service.iter().flat_map(|service| &service.settings.error_pages);
        let wants_html =
            || self.request.fields.all("accept").any(|types| memmem::find(types, b"text/html").is_some());
        let template =
            match pages.find(|page| page.is_for(status.as_u16()) && (is_own || page.replace_origin)) {
                Some(page) => &page.html,
                None if is_own && wants_html() => PLAIN,
                None => return false,
            };
        let reason = if is_own { result.detail.unwrap_or("origin") } else { "origin" };
        let advice = match reason {
            "monthly-limit" => "This site has reached its monthly limit of traffic.",
            MAINTENANCE => "This site is down for maintenance. Please come back soon.",
            _ if status.is_server_error() => {
                "This site cannot answer at the moment. Please try again shortly."
            }
            _ => "This site cannot answer that request.",
        };
        let page = template
            .replace("{status}", status.as_str())
            .replace("{title}", status.canonical_reason().unwrap_or("Error"))
            .replace("{advice}", advice)
            .replace("{reason}", reason)
            .replace("{request_id}", &self.requester.request_id.to_string());
        if !is_own {
            fields.retain(|name| matches!(name, b"date" | b"retry-after" | b"www-authenticate" | b"allow"));
            fields.set("cache-control", "no-store");
        }
        fields.set("content-type", "text/html; charset=utf-8");
        fields.set_number("content-length", page.len() as u64);
        *body = ClientBody::full(Bytes::from(page));
        true
    }
}
