//! The flags that send a change to one PoP first, and the wait for its end.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use starling_proto::settings::units::parse_duration;

use super::{
    Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, TIMED_OUT, services::path_of, show,
};

const POLL: Duration = Duration::from_secs(1);
/// The wait ends after so many polls that fail, or that find a change held back.
const POLLS_MAX: u32 = 30;

#[derive(Args, Debug)]
pub struct StageOptions {
    /// Serve the change on this PoP first (POP or REGION/POP), and undo it if errors rise there
    #[arg(long, value_name = "POP")]
    pub stage: Option<String>,
    /// Promote it to all PoPs after this time [default: 5m]
    #[arg(long = "for", value_name = "TIME", requires = "stage", value_parser = parse_duration)]
    pub duration: Option<Duration>,
    /// Promote it only by `starling services promote`
    #[arg(long, requires = "stage", conflicts_with = "duration")]
    pub manual: bool,
    /// Wait for its end: exit with 0 if it is promoted, 1 if not, and 3 if it is held back for lack of evidence
    #[arg(long, requires = "stage")]
    pub wait: bool,
}

impl StageOptions {
    pub fn body(&self) -> Option<Value> {
        let duration_ms = self.duration.map(|duration| duration.as_millis() as u64);
        Some(json!({ "pop": self.stage.as_ref()?, "duration_ms": duration_ms, "manual": self.manual }))
    }
}

/// Prints the end of each service's staged change, and returns the exit code.
pub(super) async fn wait(names: &[&str], options: &ClientOptions) -> Result<u8, ClientError> {
    let client = Client::new(options)?;
    let mut codes = Vec::new();
    for name in names {
        let mut polls = 0;
        let (answer, code) = loop {
            let answer = client.get(&(path_of(name) + "/staged"), NETWORK_TIMEOUT).await;
            match answer.as_ref().map(|answer| answer["state"].as_str()) {
                Ok(Some("running")) => polls = 0,
                Ok(Some("waiting")) | Err(_) if polls < POLLS_MAX => polls += 1,
                Ok(Some("waiting")) => break (answer?, TIMED_OUT),
                Ok(Some("promoted")) => break (answer?, DONE),
                _ => break (answer?, FAILED),
            }
            tokio::time::sleep(POLL).await;
        };
        show::print(&answer, options.json, show::staged);
        codes.push(code);
    }
    Ok([FAILED, TIMED_OUT].into_iter().find(|code| codes.contains(code)).unwrap_or(DONE))
}
