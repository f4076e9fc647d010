//! Bodies that an origin has compressed.

use async_compression::tokio::bufread::GzipEncoder;
use tokio::io::AsyncReadExt;

pub async fn gzip(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzipEncoder::new(text.as_bytes()).read_to_end(&mut bytes).await.expect("the text is in memory");
    bytes
}
