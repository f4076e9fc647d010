//! CloudFront's API of 2020-05-31: invalidations of a distribution, which is a service. The status of an invalidation is
//! the receipt of its purge.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::{Path, Query},
    response::{IntoResponse, Response},
};
use futures_util::future::join_all;
use http::{Request, StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::access_log::timestamp;

use super::{
    batch::Batch,
    invalidations::{Invalidation, Invalidations},
    purging::{purge_of, received, service},
};
use crate::admin::{Answer, Api, ApiError, PurgeReceipt, Wait, purge, sigv4};

const NAMESPACE: &str = "http://cloudfront.amazonaws.com/doc/2020-05-31/";
/// Clients poll only every 20 seconds, so a short wait for the last nodes saves them a round.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const LIST_MAX: usize = 100;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown<'a> {
    #[serde(rename = "@xmlns")]
    namespace: &'static str,
    id: &'a str,
    status: &'static str,
    create_time: &'a str,
    invalidation_batch: &'a Batch,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct List {
    #[serde(rename = "@xmlns")]
    namespace: &'static str,
    marker: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_marker: Option<String>,
    max_items: usize,
    is_truncated: bool,
    quantity: usize,
    items: Summaries,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summaries {
    invalidation_summary: Vec<Summary>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summary {
    id: String,
    create_time: String,
    status: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Refused<'a> {
    #[serde(rename = "@xmlns")]
    namespace: &'static str,
    error: Reason<'a>,
    request_id: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Reason<'a> {
    r#type: &'static str,
    code: &'static str,
    message: &'a str,
}

pub(crate) async fn create(
    api: Api,
    Extension(kept): Extension<Arc<Invalidations>>,
    Path(distribution): Path<String>,
    request: Request<Body>,
) -> Answer {
    let (head, body) = received(request).await?;
    let permit = sigv4::permit(&api, &head, &body)?;
    let service = service(&api, &permit, &distribution)?;
    let batch = Batch::read(&body)?;
    let is_again = |kept: &Invalidation| {
        kept.service == service.name && kept.batch.caller_reference == batch.caller_reference
    };
    let invalidation = match kept.find(is_again) {
        Some(earlier) if earlier.batch == batch => with_status(&api, &kept, earlier).await?,
        Some(_) => {
            let message = "this CallerReference came with other paths before";
            return Err(ApiError::conflict("exists", message));
        }
        None => {
            let receipt = purge_of(&api, &permit, &service, batch.named(&service)?).await?;
            let created = receipt.committed_at.clone().unwrap_or_else(|| timestamp(api.state.clock.now_ms()));
            let id = receipt.id.as_deref().unwrap_or_default().replace('/', "~");
            let is_complete = is_complete(&receipt);
            let new = Invalidation { id, service: service.name, created, batch, is_complete };
            kept.add(new.clone());
            new
        }
    };
    let location = format!("{}/{}", head.uri.path(), invalidation.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], invalidation.shown()).into_response())
}

pub(crate) async fn show(
    api: Api,
    Extension(kept): Extension<Arc<Invalidations>>,
    Path((distribution, id)): Path<(String, String)>,
    request: Request<Body>,
) -> Answer {
    let (head, body) = received(request).await?;
    let permit = sigv4::permit(&api, &head, &body)?;
    let service = service(&api, &permit, &distribution)?;
    // Another node may have taken it: its receipt is known here, its paths are not.
    let known = kept.find(|kept| kept.id == id && kept.service == service.name);
    let invalidation = known.unwrap_or_else(|| Invalidation {
        id,
        service: service.name,
        created: String::new(),
        batch: Batch::default(),
        is_complete: false,
    });
    Ok(with_status(&api, &kept, invalidation).await?.shown().into_response())
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ListQuery {
    marker: String,
    max_items: String,
}

pub(crate) async fn list(
    api: Api,
    Extension(kept): Extension<Arc<Invalidations>>,
    Path(distribution): Path<String>,
    Query(ListQuery { marker, max_items }): Query<ListQuery>,
    request: Request<Body>,
) -> Answer {
    let (head, body) = received(request).await?;
    let permit = sigv4::permit(&api, &head, &body)?;
    let service = service(&api, &permit, &distribution)?;
    let max = max_items.parse().unwrap_or(LIST_MAX).clamp(1, LIST_MAX);
    let mut after = kept.of(&service.name);
    if let Some(at) = after.iter().position(|invalidation| invalidation.id == marker) {
        after.drain(..=at);
    }
    let is_truncated = after.len() > max;
    after.truncate(max);
    let known = join_all(after.into_iter().map(async |invalidation| {
        let other = invalidation.clone();
        with_status(&api, &kept, invalidation).await.unwrap_or(other)
    }));
    let items: Vec<Summary> = known.await.into_iter().map(Invalidation::summary).collect();
    let list = List {
        namespace: NAMESPACE,
        marker,
        next_marker: items.last().filter(|_| is_truncated).map(|last| last.id.clone()),
        max_items: max,
        is_truncated,
        quantity: items.len(),
        items: Summaries { invalidation_summary: items },
    };
    Ok(xml("InvalidationList", &list).into_response())
}

/// Updates the status from the current receipt.
async fn with_status(
    api: &Api,
    kept: &Invalidations,
    invalidation: Invalidation,
) -> Result<Invalidation, ApiError> {
    if invalidation.is_complete {
        return Ok(invalidation);
    }
    let unknown = || {
        let message = format!("no invalidation {:?} is known here", invalidation.id);
        ApiError::not_found(message)
    };
    let id = purge::id(&invalidation.id.replace('~', "/")).map_err(|_| unknown())?;
    let receipt = api.receipt(id, Wait::Applied, STATUS_TIMEOUT).await?;
    let receipt = match receipt {
        Some(receipt) => receipt,
        None if invalidation.created.is_empty() => return Err(unknown()),
        // This node accepted it, and the log has dropped it since. All nodes revalidate objects that are older than
        // the log.
        None => return Ok(Invalidation { is_complete: true, ..invalidation }),
    };
    let is_complete = is_complete(&receipt);
    if is_complete {
        kept.complete(&invalidation.id);
    }
    let created = match invalidation.created.is_empty() {
        true => receipt.committed_at.unwrap_or_else(|| timestamp(api.state.clock.now_ms())),
        false => invalidation.created,
    };
    Ok(Invalidation { is_complete, created, ..invalidation })
}

/// Whether all nodes have applied it.
fn is_complete(receipt: &PurgeReceipt) -> bool {
    receipt.complete && receipt.missing.is_empty()
}

impl Invalidation {
    fn status(&self) -> &'static str {
        if self.is_complete { "Completed" } else { "InProgress" }
    }

    fn shown(&self) -> Response {
        let Self { id, created, batch, .. } = self;
        let (namespace, status) = (NAMESPACE, self.status());
        let shown = Shown { namespace, id, status, create_time: created, invalidation_batch: batch };
        xml("Invalidation", &shown).into_response()
    }

    fn summary(self) -> Summary {
        Summary { status: self.status(), id: self.id, create_time: self.created }
    }
}

fn xml(root: &str, content: &impl Serialize) -> impl IntoResponse {
    let text =
        quick_xml::se::to_string_with_root(root, content).expect("structures of text have a form in XML");
    ([(header::CONTENT_TYPE, "text/xml")], format!("<?xml version=\"1.0\"?>\n{text}"))
}

pub(super) fn refusal(error: &ApiError) -> Response {
    let (status, code) = match (error.code, error.status) {
        ("unsigned", _) => (StatusCode::FORBIDDEN, "MissingAuthenticationToken"),
        ("signer", _) => (StatusCode::FORBIDDEN, "InvalidClientTokenId"),
        ("signature", _) => (StatusCode::FORBIDDEN, "SignatureDoesNotMatch"),
        ("no-service", status) => (status, "NoSuchDistribution"),
        ("not-found", status) => (status, "NoSuchInvalidation"),
        ("no-body", status) => (status, "MissingBody"),
        ("quantity", status) => (status, "InconsistentQuantities"),
        ("exists", status) => (status, "InvalidationBatchAlreadyExists"),
        ("too-many" | "too-large" | "body", _) => (StatusCode::PAYLOAD_TOO_LARGE, "BatchTooLarge"),
        (_, status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)) => (status, "AccessDenied"),
        (_, status @ StatusCode::SERVICE_UNAVAILABLE) => (status, "ServiceUnavailable"),
        (_, status) if status.is_server_error() => (status, "InternalError"),
        (_, status) => (status, "InvalidArgument"),
    };
    let r#type = if status.is_server_error() { "Receiver" } else { "Sender" };
    let told = Refused {
        namespace: NAMESPACE,
        error: Reason { r#type, code, message: &error.message },
        request_id: format!("{:032x}", rand::random::<u128>()),
    };
    (status, xml("ErrorResponse", &told)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::ServiceView;
    use starling_api::purge::PurgeBody;

    fn service(hosts: &[&str]) -> ServiceView {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        ServiceView { name: "shop".to_owned(), hosts, ..ServiceView::default() }
    }

    fn batch(paths: &[&str]) -> Batch {
        Batch::new("r1".to_owned(), paths.iter().map(|path| (*path).to_owned()).collect())
    }

    #[test]
    fn a_batch_is_read_in_any_order_and_written_as_it_was_sent() {
        let paths = "<Paths><Items><Path>/a?b=1&amp;c=2</Path><Path>#tag</Path></Items><Quantity>2</Quantity></Paths>";
        for text in [
            format!(
                "<InvalidationBatch xmlns=\"{NAMESPACE}\">{paths}<CallerReference>r1</CallerReference></InvalidationBatch>"
            ),
            format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<InvalidationBatch>\n <CallerReference>r1</CallerReference>\n {paths}\n</InvalidationBatch>"
            ),
        ] {
            assert_eq!(Batch::read(text.as_bytes()).unwrap(), batch(&["/a?b=1&c=2", "#tag"]), "{text}");
        }
        let written = quick_xml::se::to_string_with_root("InvalidationBatch", &batch(&["/a?b&c"])).unwrap();
        assert_eq!(
            written,
            "<InvalidationBatch><Paths><Quantity>1</Quantity><Items><Path>/a?b&amp;c</Path></Items></Paths>\
             <CallerReference>r1</CallerReference></InvalidationBatch>"
        );
        for (text, code) in [
            ("", "no-body"),
            ("<InvalidationBatch/>", "invalid"),
            ("{}", "invalid"),
            (
                "<B><Paths><Quantity>2</Quantity><Items><Path>/</Path></Items></Paths><CallerReference>r</CallerReference></B>",
                "quantity",
            ),
        ] {
            assert_eq!(Batch::read(text.as_bytes()).unwrap_err().code, code, "{text}");
        }
    }

    #[test]
    fn a_path_is_one_of_every_host_and_a_tag_is_a_tag() {
        let named = |paths: &[&str], hosts: &[&str]| batch(paths).named(&service(hosts)).ok();
        let strings = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let body = PurgeBody {
            urls: strings(&["a.org/x?y=1", "b.org/x?y=1"]),
            prefixes: strings(&["a.org/img/", "b.org/img/", "a.org/q", "b.org/q"]),
            tags: strings(&["news"]),
            idempotency_key: Some("r1".to_owned()),
            ..PurgeBody::default()
        };
        assert_eq!(named(&["/x?y=1", "/img/*", "#news", "/q?a=*"], &["a.org", "b.org"]), Some(body));
        let all = PurgeBody { all: true, idempotency_key: Some("r1".to_owned()), ..PurgeBody::default() };
        assert_eq!(named(&["/*"], &["*"]), Some(all));
        assert_eq!(named(&["/x"], &["*.a.org"]), None, "there is no telling of which host");
        assert_eq!(named(&["x"], &["a.org"]), None);
    }
}
