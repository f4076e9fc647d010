//! One request whose progress is counted, and which may stop in the middle of its response.

use std::cell::Cell;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use starling_proto::http3::{
    fields::{Fields, Writer},
    frames::{Frame, Frames},
};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};

use crate::{client::HOST, versions::Connection};

#[derive(Default)]
pub(super) struct Transfer {
    pub path: String,
    /// Asks for the rest from this offset.
    pub from: Option<u64>,
    /// The body of a `PUT`.
    pub upload: Bytes,
    /// The client stops reading after this much of the response's body. A shorter one is an error.
    pub bytes: u64,
    pub received: Cell<u64>,
}

impl Transfer {
    pub fn get(path: String, bytes: u64) -> Self {
        Self { path, bytes, ..Self::default() }
    }

    /// Returns the response's head if the connection speaks HTTP/1.1.
    pub async fn run(&self, connection: &Connection) -> Result<String> {
        match connection {
            Connection::One(stream) => return self.over_one(&mut *stream.lock().await).await,
            Connection::Two(sender, _) => self.over_two(sender.clone()).await?,
            Connection::Three(quic, _) => self.over_three(quic).await?,
            Connection::Quic(_) => bail!("a transfer needs HTTP"),
        }
        Ok(String::new())
    }

    async fn over_one(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<String> {
        let (mut stream, mut head) = (BufReader::with_capacity(64 << 10, stream), String::new());
        let (method, field, status) = self.shape();
        let field = field.map(|(name, value)| format!("{name}: {value}\r\n")).unwrap_or_default();
        stream
            .write_all(format!("{method} {} HTTP/1.1\r\nHost: {HOST}\r\n{field}\r\n", self.path).as_bytes())
            .await?;
        stream.write_all(&self.upload).await?;
        stream.flush().await?;
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head).await? > 0, "the head broke off");
        }
        ensure!(head.split(' ').nth(1) == Some(status), "{head}");
        while self.wants_more() {
            let bytes = stream.fill_buf().await?.len();
            ensure!(bytes > 0, "the body broke off");
            stream.consume(bytes);
            self.count(bytes);
        }
        Ok(head)
    }

    async fn over_two(&self, sender: h2::client::SendRequest<Bytes>) -> Result<()> {
        let (method, field, status) = self.shape();
        let request = http::Request::builder().method(method).uri(format!("https://{HOST}{}", self.path));
        let request = field.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let (response, mut body) =
            sender.ready().await?.send_request(request.body(())?, self.upload.is_empty())?;
        if !self.upload.is_empty() {
            body.send_data(self.upload.clone(), true)?;
        }
        let (head, mut body) = response.await?.into_parts();
        ensure!(head.status.as_str() == status, "{head:?}");
        while self.wants_more() {
            let bytes = body.data().await.context("the body broke off")??.len();
            body.flow_control().release_capacity(bytes)?;
            self.count(bytes);
        }
        Ok(())
    }

    async fn over_three(&self, quic: &quinn::Connection) -> Result<()> {
        let ((method, field, status), mut writer) = (self.shape(), Writer::default());
        let pseudo = [(":method", method), (":scheme", "https"), (":authority", HOST), (":path", &self.path)];
        writer.begin();
        for (name, value) in pseudo.into_iter().chain(field.iter().map(|(name, value)| (*name, &value[..]))) {
            writer.field(name.as_bytes(), value.as_bytes());
        }
        writer.end();
        if !self.upload.is_empty() {
            writer.begin_data(self.upload.len());
        }
        let (mut send, mut receive) = quic.open_bi().await?;
        send.write_all_chunks(&mut [writer.take(), self.upload.clone()]).await?;
        send.finish()?;
        let (mut frames, mut input, mut has_head) = (Frames::of_message(1 << 16), Bytes::new(), false);
        while !has_head || self.wants_more() {
            match frames.next(&mut input).map_err(|code| anyhow!("the response is no HTTP/3: {code:?}"))? {
                Some(Frame::Headers(section)) => {
                    let first =
                        Fields::read(section, usize::MAX).ok().and_then(|mut fields| fields.next()?.ok());
                    has_head = first.is_some_and(|field| field.value[..] == *status.as_bytes());
                    ensure!(has_head, "the status is not {status}");
                }
                Some(Frame::Data(piece)) => self.count(piece.len()),
                Some(_) => {}
                None => {
                    input = receive.read_chunk(usize::MAX, true).await?.context("the body broke off")?.bytes
                }
            }
        }
        Ok(())
    }

    /// The method, a further field, and the right status.
    fn shape(&self) -> (&'static str, Option<(&'static str, String)>, &'static str) {
        match self.from {
            Some(from) => ("GET", Some(("range", format!("bytes={from}-"))), "206"),
            None if self.upload.is_empty() => ("GET", None, "200"),
            None => ("PUT", Some(("content-length", self.upload.len().to_string())), "201"),
        }
    }

    fn wants_more(&self) -> bool {
        self.received.get() < self.bytes
    }

    fn count(&self, bytes: usize) {
        self.received.update(|received| received + bytes as u64);
    }
}
