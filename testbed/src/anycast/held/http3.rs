//! Begins a download or an upload over HTTP/3 (RFC 9114).
//!
//! The client reads only the request's stream. So it ignores `GOAWAY`, which lets a request go on, and it skips the response's
//! head, since the body proves itself.

use std::{io, sync::Arc, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use futures_util::{sink, stream};
use quinn::{ClientConfig, Connection, RecvStream, TransportConfig, crypto::rustls::QuicClientConfig};
use tokio::io::AsyncReadExt;
use tokio_util::io::StreamReader;

use super::{
    connection::Channel,
    plan::{DOWNLOAD_PIECE_BYTES, Exchange, Plan},
};
use crate::cluster::TLS_NAME;

const DATA: u8 = 0x0;
const HEADERS: u8 = 0x1;
/// The type of a control stream, and a `SETTINGS` frame without settings.
const CONTROL: [u8; 3] = [0x0, 0x4, 0x0];
const FRAME_BYTES_MAX: u64 = 1 << 20;
const KEEP_ALIVE: Duration = Duration::from_millis(300);
/// A node may send little more than one piece unasked. Otherwise a slow download would go on for a minute while the client's packets are lost.
const WINDOW_BYTES: u32 = DOWNLOAD_PIECE_BYTES as u32 * 5 / 4;

pub fn config(mut tls: rustls::ClientConfig) -> Result<ClientConfig> {
    tls.alpn_protocols = vec![b"h3".to_vec()];
    let mut transport = TransportConfig::default();
    transport
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(None)
        .stream_receive_window(WINDOW_BYTES.into());
    let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    config.transport_config(Arc::new(transport));
    Ok(config)
}

pub async fn request(connection: &Connection, plan: &Plan) -> Result<Channel> {
    let mut control = connection.open_uni().await?;
    control.write_all(&CONTROL).await?;
    let (mut request, response) = connection.open_bi().await?;
    request.write_all(&frame(HEADERS, &fields(plan))).await?;
    if plan.exchange == Exchange::Download {
        request.finish()?;
    }

    // The control stream must stay open as long as the connection (section 6.2.1).
    let send = sink::unfold((request, control), |(mut request, control), piece: Bytes| async move {
        request.write_all(&frame(DATA, &piece)).await?;
        Ok((request, control))
    });
    let receive = stream::try_unfold(response, |mut response| async move {
        next_data(&mut response).await.map(|data| Some((data, response)))
    });
    Ok(Channel { send: Box::pin(send), receive: Box::pin(StreamReader::new(receive)), _driver: None })
}

/// The request's head, as literals with names from the static table (RFC 9204 section 4.5.4 and appendix A).
fn fields(plan: &Plan) -> Vec<u8> {
    let authority: &[u8] = &[0x50];
    let path: &[u8] = &[0x51];
    let method: &[u8] = &[0x5f, 0];
    let scheme: &[u8] = &[0x5f, 7];
    let target = plan.target();
    let mut section = vec![0, 0];
    for (name, value) in [(method, plan.method()), (scheme, "https"), (authority, TLS_NAME), (path, &target)]
    {
        assert!(value.len() < 0x7f, "the length of {value} fits one byte");
        section.extend([name, &[value.len() as u8], value.as_bytes()].concat());
    }
    section
}

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let length_in_four_bytes = payload.len() as u32 | 0x8000_0000;
    [&[kind][..], &length_in_four_bytes.to_be_bytes(), payload].concat()
}

async fn next_data(response: &mut RecvStream) -> io::Result<Bytes> {
    loop {
        let kind = integer(response).await?;
        let length = integer(response).await?;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a frame has {length} bytes")));
        }
        let mut payload = vec![0; length as usize];
        AsyncReadExt::read_exact(response, &mut payload).await?;
        if kind == u64::from(DATA) {
            return Ok(payload.into());
        }
    }
}

/// RFC 9000 section 16.
async fn integer(response: &mut RecvStream) -> io::Result<u64> {
    let first = response.read_u8().await?;
    let mut value = u64::from(first & 0x3f);
    for _ in 1..1 << (first >> 6) {
        value = value << 8 | u64::from(response.read_u8().await?);
    }
    Ok(value)
}
