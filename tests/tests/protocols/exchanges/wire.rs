//! HTTP/1.1 and HTTP/2 piece by piece, for the client and the origin alike.

use std::{future::poll_fn, io};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use http::HeaderMap;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

/// The names are in lower case.
pub type Fields = Vec<(String, String)>;

pub fn fields(lines: &[(&str, &str)]) -> Fields {
    lines.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

pub fn field<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    fields.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

pub fn of_map(map: &HeaderMap) -> Fields {
    map.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned())).collect()
}

pub fn to_map(fields: &Fields) -> HeaderMap {
    fields.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

pub struct Http1 {
    io: BufReader<TcpStream>,
    /// Of the body that is read, or of its chunk.
    bytes_left: u64,
    reads_chunks: bool,
    writes_chunks: bool,
}

impl Http1 {
    pub fn new(stream: TcpStream) -> Self {
        let io = BufReader::with_capacity(64 << 10, stream);
        Self { io, bytes_left: 0, reads_chunks: false, writes_chunks: false }
    }

    /// Returns the words of the first line, and the fields.
    pub async fn read_head(&mut self) -> io::Result<(Vec<String>, Fields)> {
        let words = self.line().await?.split(' ').map(str::to_owned).collect();
        let mut fields = Fields::new();
        while let Some((name, value)) = self.line().await?.split_once(':') {
            fields.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        self.bytes_left = field(&fields, "content-length").map_or(0, |bytes| bytes.parse().unwrap());
        self.reads_chunks = field(&fields, "transfer-encoding").is_some();
        Ok((words, fields))
    }

    /// The next piece of the body; `None` at its end.
    pub async fn read(&mut self) -> io::Result<Option<Bytes>> {
        while self.bytes_left == 0 && self.reads_chunks {
            // An empty line ends the chunk before.
            let Ok(bytes) = u64::from_str_radix(&self.line().await?, 16) else { continue };
            (self.bytes_left, self.reads_chunks) = (bytes, bytes > 0);
            while bytes == 0 && !self.line().await?.is_empty() {}
        }
        if self.bytes_left == 0 {
            return Ok(None);
        }
        let buffered = self.io.fill_buf().await?;
        let piece = Bytes::copy_from_slice(&buffered[..buffered.len().min(self.bytes_left as usize)]);
        self.io.consume(piece.len());
        self.bytes_left -= piece.len() as u64;
        if piece.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(Some(piece)) }
    }

    /// A body without a length is sent in chunks.
    pub async fn write_head(&mut self, line: &str, fields: &Fields, has_body: bool) -> io::Result<()> {
        self.writes_chunks = has_body && field(fields, "content-length").is_none();
        let lines = String::from_iter(fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        let framing = if self.writes_chunks { "transfer-encoding: chunked\r\n" } else { "" };
        self.io.write_all(format!("{line}\r\n{lines}{framing}\r\n").as_bytes()).await
    }

    pub async fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        if !self.writes_chunks {
            return self.io.write_all(piece).await;
        }
        self.io.write_all(&[format!("{:x}\r\n", piece.len()).as_bytes(), piece, b"\r\n"].concat()).await
    }

    pub async fn finish(&mut self) -> io::Result<()> {
        if self.writes_chunks { self.write(b"").await } else { Ok(()) }
    }

    /// Discards what comes until the other side closes.
    pub async fn closed(&mut self) {
        let _ = tokio::io::copy_buf(&mut self.io, &mut tokio::io::sink()).await;
    }

    async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.io.read_line(&mut line).await?;
        line.strip_suffix("\r\n").map(str::to_owned).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// Sends no faster than the other side takes it.
pub async fn write_http2(stream: &mut SendStream<Bytes>, mut piece: Bytes) -> io::Result<()> {
    while !piece.is_empty() {
        stream.reserve_capacity(piece.len());
        let room = poll_fn(|cx| stream.poll_capacity(cx)).await.ok_or(io::ErrorKind::BrokenPipe)?;
        let room = room.map_err(io::Error::other)?.min(piece.len());
        stream.send_data(piece.split_to(room), false).map_err(io::Error::other)?;
    }
    Ok(())
}

pub async fn read_http2(stream: &mut RecvStream) -> io::Result<Option<Bytes>> {
    let Some(piece) = stream.data().await.transpose().map_err(io::Error::other)? else { return Ok(None) };
    stream.flow_control().release_capacity(piece.len()).map_err(io::Error::other)?;
    Ok(Some(piece))
}
