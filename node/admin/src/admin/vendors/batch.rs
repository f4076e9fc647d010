//! CloudFront's `InvalidationBatch`, and the purge that it means.

use serde::{Deserialize, Serialize};
use starling_api::purge::PurgeBody;
use starling_base::output::causes;

use crate::admin::{ApiError, ServiceView};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Batch {
    paths: Paths,
    pub caller_reference: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Paths {
    quantity: usize,
    #[serde(default, skip_serializing_if = "Items::is_empty")]
    items: Items,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Items {
    #[serde(default)]
    path: Vec<String>,
}

impl Items {
    fn is_empty(&self) -> bool {
        self.path.is_empty()
    }
}

impl Batch {
    #[cfg(test)]
    pub fn new(caller_reference: String, path: Vec<String>) -> Self {
        Self { paths: Paths { quantity: path.len(), items: Items { path } }, caller_reference }
    }

    pub fn text_bytes(&self) -> usize {
        self.caller_reference.len() + self.paths.items.path.iter().map(String::len).sum::<usize>()
    }

    pub fn read(body: &[u8]) -> Result<Self, ApiError> {
        let wrong = |code, message: String| ApiError::bad_request(code, message);
        let text =
            std::str::from_utf8(body).map_err(|_| wrong("invalid", "the body is not UTF-8".to_owned()))?;
        if text.trim().is_empty() {
            return Err(wrong("no-body", "there is no InvalidationBatch".to_owned()));
        }
        let batch: Self = quick_xml::de::from_str(text).map_err(|error| {
            wrong("invalid", format!("the body is not an InvalidationBatch: {}", causes(&error.into())))
        })?;
        let found = batch.paths.items.path.len();
        if batch.paths.quantity != found {
            let message = format!("Quantity is {}, and there are {found} paths", batch.paths.quantity);
            return Err(wrong("quantity", message));
        }
        Ok(batch)
    }

    /// Translates the batch into a purge. A path applies to every host of the service.
    pub fn named(&self, service: &ServiceView) -> Result<PurgeBody, ApiError> {
        let wrong = |message| ApiError::bad_request("invalid", message);
        let mut body =
            PurgeBody { idempotency_key: Some(self.caller_reference.clone()), ..PurgeBody::default() };
        for path in &self.paths.items.path {
            match path.strip_prefix('#') {
                Some(tag) => body.tags.push(tag.to_owned()),
                None if path == "/*" => body.all = true,
                None if !path.starts_with('/') => {
                    return Err(wrong(format!("{path:?} begins neither with `/` nor, as a tag, with `#`")));
                }
                None if service.hosts.is_empty() || service.hosts.iter().any(|host| host.contains('*')) => {
                    let message = format!(
                        "the service {:?} has no list of hosts, so that a path alone names no URL: set `hosts` \
                         without `*`, or invalidate `/*`",
                        service.name
                    );
                    return Err(wrong(message));
                }
                None => {
                    for host in &service.hosts {
                        match path.strip_suffix('*') {
                            None => body.urls.push(format!("{host}{path}")),
                            // A prefix is for all queries.
                            Some(start) => {
                                let start = start.split('?').next().unwrap_or(start);
                                body.prefixes.push(format!("{host}{start}"));
                            }
                        }
                    }
                }
            }
        }
        Ok(body)
    }
}
