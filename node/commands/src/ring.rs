//! `starling ring`.

use clap::Args;

use super::{ClientError, ClientOptions, escape, get_and_print, show};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling ring\n  starling ring https://example.org/style.css\n  starling ring 00112233445566778899aabbccddeeff"
)]
pub struct RingOptions {
    /// An object: its key (32 hexadecimal digits, as in Starling-Debug), or its URL
    #[arg(value_name = "KEY|URL")]
    pub object: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

pub(super) async fn run(options: RingOptions) -> Result<u8, ClientError> {
    get_and_print(&options.client, &path_of(options.object.as_deref()), show::ring).await
}

/// Anything but a key is sent as a URL, which the node validates.
pub(super) fn path_of(object: Option<&str>) -> String {
    let is_key = |text: &str| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match object {
        None => "/v1/ring".to_owned(),
        Some(key) if is_key(key) => format!("/v1/ring?key={key}"),
        Some(url) => format!("/v1/ring?url={}", escape(url)),
    }
}
