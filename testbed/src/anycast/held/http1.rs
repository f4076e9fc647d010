//! Begins an exchange over HTTP/1.1: a download, an upload or a WebSocket.

use std::io;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::{TryStreamExt, sink, stream};
use http::{
    Request, StatusCode,
    header::{CONNECTION, HOST, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE},
};
use http_body_util::BodyExt;
use hyper::{client::conn::http1, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::{
    io::{ReaderStream, StreamReader},
    task::AbortOnDropHandle,
};

use super::{
    connection::Channel,
    plan::{Exchange, Plan},
};
use crate::{
    cluster::TLS_NAME,
    origin::{body, held::websocket},
};

/// The key and mask of the examples in RFC 6455. Nothing between client and origin needs random ones.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];

pub async fn request(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    plan: &Plan,
) -> Result<Channel> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The response reports the connection's error.
    let driver = AbortOnDropHandle::new(tokio::spawn(async { drop(connection.with_upgrades().await) }));

    let head = Request::builder().method(plan.method()).uri(plan.target()).header(HOST, TLS_NAME);
    let (upload, uploaded) = tokio::io::duplex(plan.pieces.piece_bytes);
    let request = match plan.exchange {
        Exchange::Download => head.body(body::empty()),
        Exchange::Upload => head.body(body::streamed(ReaderStream::new(uploaded))),
        Exchange::Echo => head
            .header(CONNECTION, "upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, 13)
            .header(SEC_WEBSOCKET_KEY, KEY)
            .body(body::empty()),
    };
    let response = sender.send_request(request?).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(messages(hyper::upgrade::on(response).await?));
    }
    ensure!(response.status() == StatusCode::OK, "the status is {}", response.status());

    let send = sink::unfold(upload, |mut upload, piece: Bytes| async move {
        upload.write_all(&piece).await.map(|()| upload)
    });
    let receive = StreamReader::new(response.into_body().into_data_stream().map_err(io::Error::other));
    Ok(Channel { send: Box::pin(send), receive: Box::pin(receive), _driver: Some(driver) })
}

fn messages(socket: Upgraded) -> Channel {
    let (reader, writer) = tokio::io::split(TokioIo::new(socket));
    let send = sink::unfold(writer, |mut writer, message: Bytes| async move {
        writer.write_all(&websocket::frame(&message, Some(MASK))).await?;
        writer.flush().await.map(|()| writer)
    });
    let receive = stream::try_unfold(reader, |mut reader| async move {
        websocket::read(&mut reader).await.map(|message| Some((message, reader)))
    });
    Channel { send: Box::pin(send), receive: Box::pin(StreamReader::new(receive)), _driver: None }
}
