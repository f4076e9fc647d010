//! Tunnels through an HTTP proxy (RFC 9110 section 9.3.6).

use std::{io, str::FromStr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::percent_decode_str;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use url::Url;

use crate::attempts::connect_tcp;

const HEAD_BYTES_MAX: usize = 16 << 10;
/// The error does not repeat the URL, which may hold a password.
const FORM: &str = "a proxy is given as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";

pub struct Proxy {
    /// `HOST:PORT`.
    address: String,
    /// The line of `Proxy-Authorization`, or nothing.
    credentials: String,
}

impl Proxy {
    pub(super) async fn connect(&self, to: &str) -> io::Result<TcpStream> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("the proxy {}: {error}", self.address));
        self.tunnel(to).await.map_err(named)
    }

    async fn tunnel(&self, to: &str) -> io::Result<TcpStream> {
        let mut socket = connect_tcp(&self.address).await?;
        let request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{}\r\n", self.credentials);
        socket.write_all(request.as_bytes()).await?;

        // In TLS the client speaks first, so nothing follows the head.
        let mut head = Vec::new();
        while head.len() < HEAD_BYTES_MAX && socket.read_buf(&mut head).await? > 0 {
            let mut fields = [httparse::EMPTY_HEADER; 64];
            let mut response = httparse::Response::new(&mut fields);
            if response.parse(&head).map_err(io::Error::other)?.is_complete() {
                return match response.code.unwrap_or_default() {
                    200..300 => Ok(socket),
                    407 => Err(io::Error::other("it answers 407: check the user and password in its URL")),
                    status => Err(io::Error::other(format!("it answers {status}"))),
                };
            }
        }
        Err(io::Error::other("it sent no complete response"))
    }
}

impl FromStr for Proxy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let url = Url::parse(&text).ok().filter(|url| url.scheme() == "http").ok_or(FORM)?;
        let address = format!("{}:{}", url.host_str().ok_or(FORM)?, url.port().unwrap_or(80));
        if url.username().is_empty() {
            return Ok(Self { address, credentials: String::new() });
        }
        let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(&pair)));
        Ok(Self { address, credentials: format!("Proxy-Authorization: Basic {encoded}\r\n") })
    }
}
