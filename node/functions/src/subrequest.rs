//! What a call asks of the node: requests to its service and to other hosts, to the cache and to the store.

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use http::{Method, StatusCode};
use starling_base::clock::unix_ms;
use starling_bucket::BucketError;
use starling_edge::types::{Request, Response, Scheme};
use starling_proto::{Authority, FieldList, UrlParts, cache::fields};
use starling_service::request::FUNCTION_DEPTH;
use starling_worker::{Caching, Fields, Stream, Target};

use crate::{
    Entry,
    cache::Cache,
    call::Running,
    content::{Content, checked},
    store::SMALL_BYTES_MAX,
};

/// The status is 0 where a cache or store has nothing.
pub type Reply = (u16, FieldList, Content);

/// A fetch of a worker, with its body.
pub struct Subrequest {
    pub target: Target,
    pub method: String,
    pub url: String,
    pub fields: Fields,
    pub content: Content,
}

impl Running {
    pub async fn fetch(
        &self,
        Subrequest { target, method, url, fields, content }: Subrequest,
    ) -> Result<Reply, String> {
        let (name, stored) = match target {
            Target::Store(binding) => {
                let reply = self.use_store(&binding, (&method, &url), &fields, content).await;
                return reply.map_err(|error| format!("KV {method} failed: {error}"));
            }
            Target::Assets => {
                let asset =
                    self.program.parts.fetch_asset(&self.call, &self.request(&method, &url, &fields)?).await;
                return asset.map(reply).map_err(|error| format!("the assets cannot be read: {error}"));
            }
            Target::Network => return self.send(self.request(&method, &url, &fields)?, content).await,
            Target::Cached(caching) => {
                return self.send_cached(&caching, self.request("GET", &url, &fields)?).await;
            }
            Target::Cache(name, stored) => (name, stored),
        };
        let cache = Cache::new(self, &name, self.request("GET", &url, &fields)?);
        Ok(match (method.as_str(), stored) {
            (_, Some((status, head))) => {
                let status = StatusCode::from_u16(status).map_err(|error| error.to_string())?;
                cache.put(status, checked(&head)?, content).await.map(|()| empty(204))?
            }
            ("DELETE", _) => empty(if cache.delete().await { 204 } else { 0 }),
            _ => cache.get().await.unwrap_or_else(|| empty(0)),
        })
    }

    fn request(&self, method: &str, url: &str, fields: &Fields) -> Result<Request, String> {
        let parse = || {
            let UrlParts { scheme, authority, target } = UrlParts::split(url.split('#').next()?)?;
            let scheme = match scheme {
                "http" => Scheme::Http,
                "https" => Scheme::Https,
                _ => return None,
            };
            let is_path = target.starts_with('/') && target.bytes().all(|byte| byte > b' ' && byte != 0x7f);
            if !is_path || Authority::parse(authority).is_none() {
                return None;
            }
            Some((scheme, authority.to_ascii_lowercase(), target.to_owned()))
        };
        let (scheme, authority, target) =
            parse().ok_or_else(|| format!("Fetch API cannot load: {url:.200}"))?;
        let method =
            method.parse().ok().filter(|method| method != Method::CONNECT).ok_or("the method is invalid")?;
        let client = &self.call.request;
        Ok(Request {
            method,
            version: client.version,
            ..Request::get(scheme, authority, target, checked(fields)?, client.peer)
        })
    }

    /// The service's own hosts are exempt, because a second cache would skip the keys and bypasses of its rules.
    async fn send_cached(&self, caching: &Caching, request: Request) -> Result<Reply, String> {
        let cache =
            (!self.call.owns(&request.authority)).then(|| Cache::of_fetch(self, caching, request.clone()));
        let sent = self.send(request, Bytes::new().into()).boxed();
        let Some(cache) = cache else {
            if !(caching.lifetimes_s.is_empty() && caching.key.is_empty() && caching.tags.is_empty()) {
                self.print(
                    "warning: rules, and not `cf`, set lifetimes, keys and tags for the service's own hosts",
                );
            }
            return sent.await;
        };
        match cache.get().await {
            Some(hit) => Ok(hit),
            None => Ok(cache.keep(caching, sent.await?)),
        }
    }

    async fn send(&self, mut request: Request, content: Content) -> Result<Reply, String> {
        let (client, parts) = (&self.call.request, &self.program.parts);
        let upgrades = request.fields.has("upgrade") && content.length() == Some(0);
        fields::remove_hop_by_hop(&mut request.fields);
        request.fields.retain(|name| !matches!(name, b"host" | b"content-length" | b"expect" | b"cdn-loop"));
        request.body_bytes = content.length();
        if let Some(bytes) = request.body_bytes.filter(|bytes| *bytes > 0 || !request.method.is_safe()) {
            request.fields.set_number("content-length", bytes);
        }
        let response = if self.call.owns(&request.authority) {
            client.fields.all("cdn-loop").for_each(|line| request.fields.add("cdn-loop", line));
            request.options.trailers = client.options.trailers;
            request.options.upgrade = client.options.upgrade.clone().filter(|_| upgrades);
            self.call.fetch(request, content.into_request()).await
        } else {
            request.fields.retain(|name| !name.starts_with(b"starling-"));
            request.fields.set_number(FUNCTION_DEPTH, self.depth + 1);
            keep_known_codings(&mut request.fields);
            let permit =
                parts.slot.connections.clone().acquire_owned().await.map_err(|error| error.to_string())?;
            parts
                .host
                .outbound()
                .await?
                .fetch(&self.call.service, (request, content.into_request()), permit)
                .await?
        };
        Ok(reply(response))
    }

    async fn use_store(
        &self,
        binding: &str,
        (method, key): (&str, &str),
        fields: &Fields,
        content: Content,
    ) -> Result<Reply, BucketError> {
        let (parts, invalid) =
            (&self.program.parts, |what: &str| BucketError::Invalid(format!("{what} is invalid")));
        let namespace = parts
            .host
            .namespace(&parts.service, parts.options.kv.get(binding).ok_or(invalid("the binding"))?);
        let number =
            |name| fields.get(name).map(|text| text.parse::<u64>().map_err(|_| invalid(name))).transpose();
        match method {
            "GET" => {
                let Some((entry, bytes, mut value)) = namespace.get(key).await? else { return Ok(empty(0)) };
                let fields = entry.metadata.iter().map(|metadata| ("metadata", metadata.to_string()));
                let mut head = FieldList::default();
                fields.for_each(|(name, value)| head.add(name, value.replace('\x7f', "\\u007f")));
                Ok((
                    200,
                    head,
                    match bytes > SMALL_BYTES_MAX {
                        true => {
                            Content::of_stream(value.map_err(|error| error.to_string()).boxed(), Some(bytes))
                        }
                        false => value.try_next().await?.unwrap_or_default().into(),
                    },
                ))
            }
            "PUT" => {
                let after_ttl = number("ttl")?.map(|ttl| ttl.saturating_add(unix_ms().div_ceil(1_000)));
                let metadata = fields.get("metadata").map(serde_json::from_str).transpose();
                let metadata = metadata.map_err(|_| invalid("the metadata"))?;
                let entry =
                    Entry { name: key.to_owned(), expiration: after_ttl.or(number("expiration")?), metadata };
                let length = content.length();
                namespace
                    .put(entry, Stream::from(content).map_err(BucketError::Body).boxed(), length)
                    .await
                    .map(|()| empty(204))
            }
            "DELETE" => namespace.delete(key).await.map(|()| empty(204)),
            _ => {
                let page = namespace
                    .list(key, fields.get("cursor"), number("limit")?.map(|limit| limit as usize))
                    .await?;
                Ok((200, FieldList::default(), Bytes::from(serde_json::json!(page).to_string()).into()))
            }
        }
    }
}

fn reply(Response { status, mut fields, body }: Response) -> Reply {
    let content = Content::of_response(&mut fields, body);
    (status.as_u16(), fields, content)
}

fn empty(status: u16) -> Reply {
    (status, FieldList::default(), Bytes::new().into())
}

/// A browser's list has codings that the node could not undo for the function.
fn keep_known_codings(head: &mut FieldList) {
    let is_known = |member: &&[u8]| {
        [&b"gzip"[..], b"br", b"zstd", b"identity"].iter().any(|known| member.starts_with(known))
    };
    let kept = head
        .all("accept-encoding")
        .flat_map(fields::list)
        .filter(is_known)
        .collect::<Vec<_>>()
        .join(&b", "[..]);
    head.remove("accept-encoding");
    if !kept.is_empty() {
        head.add("accept-encoding", kept);
    }
}
