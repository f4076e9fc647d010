//! Purges that are well-formed, but would not match what their sender means. The APIs of other CDNs accept them.

use starling_api::purge::PurgeBody;
use starling_inputs::urls::{host_name, split};

use crate::admin::{ApiError, ServiceViews};

/// Adds the words of each tag, since spaces separate tags in a response. Only a cache group can hold one.
pub(super) fn split_tags(body: &mut PurgeBody) {
    let lists = body.tags.iter().filter(|tag| tag.trim().contains(' '));
    let words: Vec<String> = lists.flat_map(|tag| tag.split_whitespace()).map(str::to_owned).collect();
    body.tags.extend(words);
}

/// Refuses a host that the service does not answer for.
pub(super) fn check(body: &PurgeBody, services: &ServiceViews, service: &str) -> Result<(), ApiError> {
    for (list, urls) in [("urls", &body.urls), ("prefixes", &body.prefixes), ("hosts", &body.hosts)] {
        for (number, url) in urls.iter().enumerate() {
            let wrong = |why: String| ApiError::field(format!("{list}[{number}]"), why);
            let host = host_name(&split(url).map_err(wrong)?.0);
            if services.for_host(&host).is_none_or(|found| found.name != service) {
                return Err(wrong(format!("the service {service:?} does not answer for the host {host:?}")));
            }
        }
    }
    Ok(())
}
