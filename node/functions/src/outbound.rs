//! The HTTP client for requests that leave their service.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use http::{Uri, header};
use http_body::Body;
use http_body_util::BodyExt;
use hyper_util::client::legacy::{
    self,
    connect::{HttpConnector, dns::Name},
};
use ipnet::IpNet;
use starling_base::{
    handler::{CDN_ID, login},
    http_client::{self, HttpClient, root_cause},
    pem,
    tasks::spawn_blocking,
};
use starling_edge::{
    Service,
    types::{Request, RequestBody, Response, Scheme},
};
use starling_proto::{
    Authority, FieldList, UrlParts,
    cache::{fields, key},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{Settings, addresses, content::Content};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A lookup blocks one of the threads that also read the disk.
const LOOKUPS_MAX: usize = 32;

type Client = HttpClient<RequestBody, Resolver>;

pub struct Outbound {
    /// For other ports, and for 80 and 443.
    guarded: [Clients; 2],
    /// For origins and the gateway, which the operator has named.
    open: Clients,
    allowed: Arc<[IpNet]>,
    gateway: Option<Uri>,
}

struct Clients {
    pooled: Client,
    /// For credentials that may authenticate their connection, which no other request may then use.
    unpooled: Client,
}

/// Drops the addresses that are not allowed, unless it has no list. The flag is set for the ports of the web.
#[derive(Clone)]
struct Resolver(Option<Arc<[IpNet]>>, Arc<Semaphore>, bool);

impl Outbound {
    /// It reads files.
    pub fn new(settings: &Settings) -> Result<Self, String> {
        let roots = pem::roots(settings.ca_file.as_deref()).map_err(|error| error.to_string())?;
        let tls = http_client::tls(roots);
        let (allowed, lookups) =
            (Arc::from(&*settings.allow_networks), Arc::new(Semaphore::new(LOOKUPS_MAX)));
        let client = |allowed, is_web_port| {
            let mut tcp =
                HttpConnector::new_with_resolver(Resolver(allowed, Arc::clone(&lookups), is_web_port));
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
            let keeping = |idle_max| {
                http_client::Builder::new(tls.clone())
                    .keep_idle(idle_max, CONNECT_TIMEOUT)
                    .build_over(tcp.clone())
            };
            Clients { pooled: keeping(32), unpooled: keeping(0) }
        };
        Ok(Self {
            guarded: [false, true].map(|is_web_port| client(Some(Arc::clone(&allowed)), is_web_port)),
            open: client(None, false),
            allowed,
            gateway: settings.gateway.clone(),
        })
    }

    /// The permit stays with the response's body.
    pub async fn fetch(
        &self,
        service: &Service,
        (mut request, body): (Request, RequestBody),
        permit: OwnedSemaphorePermit,
    ) -> Result<Response, String> {
        let (mut scheme, mut server) = (request.scheme.as_str(), request.authority.as_str());
        let is_web_port = matches!(Authority::split(server).port(), None | Some(80 | 443));
        let Clients { pooled, unpooled } = match self.gateway.as_ref().and_then(Uri::authority) {
            Some(gateway) => {
                request.fields.set("x-forwarded-proto", scheme);
                (scheme, server) = ("http", gateway.as_str());
                &self.open
            }
            None if is_origin(service, request.scheme, server) => &self.open,
            // The connector resolves no literal address.
            None if Authority::split(server)
                .ip()
                .is_some_and(|ip| !addresses::may_connect(ip, &self.allowed, is_web_port)) =>
            {
                return Err(not_public(server));
            }
            None => &self.guarded[usize::from(is_web_port)],
        };
        let client = if request.fields.all("authorization").any(login::may_bind) { unpooled } else { pooled };
        request.fields.set("host", &request.authority);
        request.fields.add("cdn-loop", CDN_ID);
        // The target stays as it is written, since it may be signed.
        let uri = |target: &str| format!("{scheme}://{server}{target}").parse::<Uri>();
        let uri = uri(&request.target).or_else(|_| uri(&key::encode(&request.target)));
        let mut sent = http::Request::new(body);
        *sent.uri_mut() = uri.map_err(|error| format!("the URL is invalid: {error}"))?;
        (*sent.method_mut(), *sent.headers_mut()) = (request.method, request.fields.to_map());
        if request.body_bytes.is_none() {
            sent.headers_mut().insert(header::TRANSFER_ENCODING, header::HeaderValue::from_static("chunked"));
        }
        let failed =
            |error: legacy::Error| format!("{} cannot be reached: {}", request.authority, root_cause(&error));
        let (head, body) = client.request(sent).await.map_err(failed)?.into_parts();
        let mut fields = FieldList::from(&head.headers);
        fields::remove_hop_by_hop(&mut fields);
        let length = body.size_hint().exact();
        let chunks = stream::try_unfold((body.into_data_stream(), permit), |(mut body, permit)| async move {
            let chunk = timeout(IDLE_TIMEOUT, body.try_next())
                .await
                .map_err(|_| "the server has paused for too long")?;
            Ok(chunk.map_err(|error| root_cause(&error).to_string())?.map(|chunk| (chunk, (body, permit))))
        });
        Ok(Response { status: head.status, fields, body: Content::of_stream(chunks.boxed(), length).body })
    }
}

impl tower_service::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let Self(allowed, lookups, is_web_port) = self.clone();
        let resolve = move |_permit| {
            let is_allowed = |one: &SocketAddr| {
                allowed.as_ref().is_none_or(|allowed| addresses::may_connect(one.ip(), allowed, is_web_port))
            };
            let found: Vec<_> = (name.as_str(), 0).to_socket_addrs()?.filter(is_allowed).collect();
            if found.is_empty() {
                Err(io::Error::other(not_public(name.as_str())))
            } else {
                Ok(found.into_iter())
            }
        };
        async move {
            let permit = lookups.acquire_owned().await;
            spawn_blocking(move || resolve(permit)).await?
        }
        .boxed()
    }
}

fn is_origin(service: &Service, scheme: Scheme, authority: &str) -> bool {
    let place = |authority: &str, is_tls: bool| {
        let authority = Authority::split(authority);
        (
            authority.host().to_ascii_lowercase(),
            authority.port().unwrap_or(if is_tls { 443 } else { 80 }),
            is_tls,
        )
    };
    let wanted = place(authority, scheme == Scheme::Https);
    let urls = service.with_routes().flat_map(|route| &route.settings.pool.origins).map(|origin| &origin.url);
    urls.filter_map(|url| UrlParts::split(url))
        .any(|url| place(url.authority, url.scheme == "https") == wanted)
}

fn not_public(host: &str) -> String {
    format!("{host} is neither public nor an origin of the service; `functions.allow_networks` can allow it")
}
