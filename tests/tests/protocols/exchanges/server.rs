//! The connections of an origin. [`origin`](super::origin) says what it answers.

use std::{
    future::poll_fn,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use h2::{RecvStream, SendStream, server::SendResponse};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};

use super::{
    case::Habit,
    origin::{Asked, Role, Site},
    wire::{self, Fields, Http1},
};

/// A server with few threads keeps a connection only briefly.
const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// The client of one request.
pub enum Peer<'a> {
    Http1(&'a mut Http1),
    Http2 { body: RecvStream, respond: SendResponse<Bytes>, response: Option<SendStream<Bytes>> },
}

pub async fn serve(listener: TcpListener, site: Arc<Site>, role: Role) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        stream.set_nodelay(true).unwrap();
        let site = Arc::clone(&site);
        match site.case.origin_speaks_http2 && role != Role::Storage {
            true => connections.spawn(serve_http2(stream, site, role)),
            false => connections.spawn(serve_http1(stream, site, role)),
        };
    }
}

async fn serve_http1(stream: TcpStream, site: Arc<Site>, role: Role) -> io::Result<()> {
    let accepted = Instant::now();
    site.work().silent_since.push(accepted);
    let mut thread =
        if site.case.habit == Habit::FewThreads { site.threads.acquire().await.ok() } else { None };
    let (mut connection, mut is_kept) = (Http1::new(stream), false);
    loop {
        let patience =
            if is_kept && site.case.habit == Habit::FewThreads { KEEP_ALIVE } else { Duration::MAX };
        let head = timeout(patience, connection.read_head()).await?;
        is_kept = true;
        site.work().silent_since.retain(|since| *since != accepted);
        let (words, fields) = head?;
        site.answer(role, Asked { target: words[1].clone(), fields }, &mut Peer::Http1(&mut connection))
            .await?;
        drop(thread.take());
        // Like nginx, it reads the rest of a refused upload.
        while connection.read().await?.is_some() {}
        if site.closes_connections() {
            return Ok(());
        }
    }
}

async fn serve_http2(mut stream: TcpStream, site: Arc<Site>, role: Role) -> io::Result<()> {
    let mut connection = h2::server::handshake(&mut stream).await.map_err(io::Error::other)?;
    let mut streams = JoinSet::new();
    while let Some(Ok((request, respond))) = connection.accept().await {
        if site.closes_connections() {
            connection.graceful_shutdown();
        }
        let (head, body) = request.into_parts();
        let mut fields = wire::of_map(&head.headers);
        fields.extend(head.uri.authority().map(|host| ("host".to_owned(), host.to_string())));
        let asked = Asked { target: head.uri.path_and_query().unwrap().to_string(), fields };
        let site = Arc::clone(&site);
        streams.spawn(async move {
            site.answer(role, asked, &mut Peer::Http2 { body, respond, response: None }).await
        });
    }
    drop(connection);
    while streams.join_next().await.is_some() {}
    // Like nginx, it lingers. A reset would discard what the client has yet to get.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

impl Peer<'_> {
    pub async fn read(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::Http1(connection) => connection.read().await,
            Self::Http2 { body, .. } => wire::read_http2(body).await,
        }
    }

    pub async fn write_head(&mut self, status: u16, fields: &Fields) -> io::Result<()> {
        match self {
            Self::Http1(connection) => {
                connection.write_head(&format!("HTTP/1.1 {status} X"), fields, status >= 200).await
            }
            Self::Http2 { respond, response, .. } => {
                let mut head = http::Response::builder().status(status).body(()).unwrap();
                *head.headers_mut() = wire::to_map(fields);
                if status < 200 {
                    return respond.send_informational(head).map_err(io::Error::other);
                }
                *response = Some(respond.send_response(head, false).map_err(io::Error::other)?);
                Ok(())
            }
        }
    }

    pub async fn write(&mut self, piece: Bytes) -> io::Result<()> {
        match self {
            Self::Http1(connection) => connection.write(&piece).await,
            Self::Http2 { response, .. } => wire::write_http2(response.as_mut().unwrap(), piece).await,
        }
    }

    pub async fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Http1(connection) => connection.finish().await,
            Self::Http2 { response, .. } => {
                response.as_mut().unwrap().send_data(Bytes::new(), true).map_err(io::Error::other)
            }
        }
    }

    /// Waits until the client has ended the request.
    pub async fn gone(&mut self) {
        match self {
            Self::Http1(connection) => connection.closed().await,
            Self::Http2 { response: Some(response), .. } => drop(poll_fn(|cx| response.poll_reset(cx)).await),
            Self::Http2 { respond, .. } => drop(poll_fn(|cx| respond.poll_reset(cx)).await),
        }
    }
}
