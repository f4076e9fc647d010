//! Decodes what the node has compressed.

use async_compression::tokio::write::{BrotliDecoder, GzipDecoder, ZstdDecoder};
use starling_tests::Response;
use tokio::io::AsyncWriteExt;

pub async fn decoded(response: &Response) -> String {
    let bytes = match response.header("content-encoding") {
        Some("gzip") => {
            let mut decoder = GzipDecoder::new(Vec::new());
            decoder.write_all(&response.body).await.expect("gzip decodes");
            decoder.shutdown().await.expect("gzip ends");
            decoder.into_inner()
        }
        Some("br") => {
            let mut decoder = BrotliDecoder::new(Vec::new());
            decoder.write_all(&response.body).await.expect("br decodes");
            decoder.shutdown().await.expect("br ends");
            decoder.into_inner()
        }
        Some("zstd") => {
            let mut decoder = ZstdDecoder::new(Vec::new());
            decoder.write_all(&response.body).await.expect("zstd decodes");
            decoder.shutdown().await.expect("zstd ends");
            decoder.into_inner()
        }
        other => panic!("unknown coding {other:?}"),
    };
    String::from_utf8(bytes).expect("the text is UTF-8")
}
