//! `starling restart`.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use starling_app::{
    config::{self, PACKAGED_FILE},
    restart::{self, Progress},
};
use starling_base::output::{causes, complain, print_line};
use starling_commands::{DONE, FAILED};

use super::host;

const NOT_RUNNING: u8 = 3;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  sudo starling restart
  starling restart --data starling-data

The new process checks its configuration and the machine first. If it fails, the old one goes on.
Exit codes: 0 done, 1 failed, 2 usage, 3 no node runs there that can hand over.")]
pub(crate) struct RestartOptions {
    /// The node's configuration file
    #[arg(long, value_name = "FILE", env = "STARLING_CONFIG", default_value = PACKAGED_FILE)]
    config: PathBuf,
    /// The node's data directory [default: that of the file]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

pub(super) fn run(options: &RestartOptions) -> u8 {
    restart(options).unwrap_or_else(|error| {
        complain(format_args!("starling: {}", causes(&error)));
        FAILED
    })
}

fn restart(options: &RestartOptions) -> anyhow::Result<u8> {
    let data = match &options.data {
        Some(data) => data.clone(),
        None => {
            host::enter_directory(&options.config);
            config::given(&host::sources(&options.config))?.node.data
        }
    };
    let Some(mut next_report) = restart::ask(&data)? else {
        complain(format_args!("starling: no node that can hand over runs on {}", data.display()));
        return Ok(NOT_RUNNING);
    };
    loop {
        match next_report()? {
            Progress::Checked => complain("the new process has passed its checks, and takes over"),
            Progress::NotReady => complain(
                "starling: note: the node is not ready yet; see `starling status` before the next restart",
            ),
            Progress::Failed { cause } => bail!(cause),
            Progress::Done { pid } => {
                print_line(format_args!("restarted as process {pid}"));
                return Ok(DONE);
            }
        }
    }
}
