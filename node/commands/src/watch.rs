//! `--watch`: repeats a request and shows each response.

use std::time::Duration;

use clap::Args;
use serde::de::DeserializeOwned;
use starling_portable::output::{obeys_escapes, try_print_line};
use starling_proto::settings::units::parse_duration;

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, show};

/// Clears a terminal and goes to its first line (ECMA-48: ED, CUP).
const CLEAR: &str = "\x1b[H\x1b[2J";

#[derive(Args, Debug)]
pub struct WatchOptions {
    /// Refresh until the command is interrupted, every 2 seconds or as given (`--watch=500ms`)
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "2s",
          value_parser = parse_duration)]
    pub watch: Option<Duration>,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// Shows a response once, or repeatedly with `--watch`, which outlasts errors and prints JSON one line at a time.
pub(super) async fn get_and_print<T: DeserializeOwned>(
    options: &WatchOptions,
    path: &str,
    human: fn(T) -> String,
) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let first = client.get(path, NETWORK_TIMEOUT).await?;
    let Some(every) = options.watch else {
        show::print(&first, options.client.json, human);
        return Ok(DONE);
    };
    let clear = if obeys_escapes(std::io::stdout()) { CLEAR } else { "" };
    let mut answer = Ok::<_, ClientError>(first);
    loop {
        let goes_on = match &answer {
            Ok(answer) if options.client.json => try_print_line(answer),
            Ok(answer) => try_print_line(format_args!("{clear}{}\n", show::read(answer, human).trim_end())),
            Err(error) if options.client.json => {
                try_print_line(serde_json::json!({ "error": error.to_string() }))
            }
            Err(error) => try_print_line(format_args!("{clear}{error}\n")),
        };
        if !goes_on {
            return Ok(DONE);
        }
        tokio::time::sleep(every.max(Duration::from_millis(100))).await;
        answer = client.get(path, NETWORK_TIMEOUT).await;
    }
}
