//! The `aws-chunked` content coding: chunks that may be signed, and a trailer with a checksum.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;

use super::incoming::Incoming;
use crate::admin::s3::{
    auth::ChunkSigner,
    error::{Result, incomplete},
};

const TRAILER_LINES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Decoder {
    signer: Option<ChunkSigner>,
    /// The bytes of the current chunk that are still to come.
    remaining: usize,
    /// The hash of the current chunk so far, and its signature.
    signed: Option<(Context, String)>,
    pub trailer: Vec<(String, String)>,
}

impl Decoder {
    pub fn new(signer: Option<ChunkSigner>) -> Self {
        Self { signer, ..Self::default() }
    }

    /// The next decoded bytes. They are empty once, at the end.
    pub async fn read(&mut self, incoming: &mut Incoming) -> Result<Bytes> {
        if self.remaining == 0 {
            let line = incoming.line().await?.unwrap_or_default();
            let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((&line, ""));
            self.remaining =
                usize::from_str_radix(size, 16).map_err(|_| incomplete("a chunk has no size"))?;
            self.signed = self.signer.is_some().then(|| (Context::new(&SHA256), signature.to_owned()));
            if self.remaining == 0 {
                self.verify_chunk()?;
                self.read_trailer(incoming).await?;
                return Ok(Bytes::new());
            }
        }
        let bytes = incoming.read(self.remaining).await?;
        if bytes.is_empty() {
            return Err(incomplete("the body ends inside a chunk"));
        }
        self.remaining -= bytes.len();
        if let Some((hash, _)) = &mut self.signed {
            hash.update(&bytes);
        }
        if self.remaining == 0 {
            self.verify_chunk()?;
            if incoming.line().await?.as_deref() != Some("") {
                return Err(incomplete("a chunk does not end at its size"));
            }
        }
        Ok(bytes)
    }

    fn verify_chunk(&mut self) -> Result<()> {
        match (&mut self.signer, self.signed.take()) {
            (Some(signer), Some((hash, signature))) => {
                signer.verify_chunk(hash.finish().as_ref(), &signature)
            }
            _ => Ok(()),
        }
    }

    async fn read_trailer(&mut self, incoming: &mut Incoming) -> Result<()> {
        let mut signature = String::new();
        for _ in 0..TRAILER_LINES_MAX {
            let Some(line) = incoming.line().await? else {
                let text: String =
                    self.trailer.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
                let signer = self.signer.as_mut().filter(|_| !text.is_empty());
                return signer.map_or(Ok(()), |signer| signer.verify_trailer(&text, &signature));
            };
            match line.split_once(':') {
                Some(("x-amz-trailer-signature", value)) => value.trim().clone_into(&mut signature),
                Some((name, value)) => {
                    self.trailer.push((name.to_ascii_lowercase(), value.trim().to_owned()))
                }
                None => {}
            }
        }
        Err(incomplete("the trailer is too long"))
    }
}
