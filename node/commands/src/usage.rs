//! `starling usage`.

use clap::Args;
use starling_api::usage::UsageReport;
use starling_portable::output::{complain, print_line};

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, query, show};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling usage\n  starling usage --month 2027-01 --csv\n\nExit codes: 0 done, 1 failed, 2 usage."
)]
pub struct UsageOptions {
    /// Show this calendar month (UTC) instead of the current one
    #[arg(long, value_name = "YYYY-MM")]
    month: Option<String>,
    /// Show only this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Print exact figures as CSV
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    #[command(flatten)]
    client: ClientOptions,
}

pub(super) async fn run(options: UsageOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let path = format!("/v1/usage?{}", query([("month", options.month), ("service", options.service)]));
    let answer = client.get(&path, 2 * NETWORK_TIMEOUT).await?;
    if !options.csv {
        show::print(&answer, options.client.json, show::usage);
        return Ok(DONE);
    }

    let report: UsageReport = client.parse(answer)?;
    for missing in &report.coverage.missing {
        complain(format_args!("starling: warning: {} is not counted: {}", missing.node, missing.reason));
    }
    for line in report.to_csv().lines() {
        print_line(line);
    }
    Ok(DONE)
}
