//! The commands of `starling-testbed`, which the scripts of `testbed/` call.

/// Prints a line, and ignores a closed pipe so that `| head` cannot leave work half done.
macro_rules! say {
    ($($arg:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($arg)*);
    }};
}

mod anycast;
mod chaos;
mod fault;
mod load;
mod origin;
mod scenario;
mod up;
mod wan;

use std::path::PathBuf;

use clap::{Parser, Subcommand};

/// Runs a mesh of many nodes on this machine, with faults and load.
#[derive(Parser)]
#[command(name = "starling-testbed", version)]
pub struct Arguments {
    /// The testbed's directory
    #[arg(
        long,
        global = true,
        env = "STARLING_TESTBED",
        default_value = "/tmp/starling-testbed",
        value_name = "DIR"
    )]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a testbed
    Up(up::Up),
    /// Show the state of every node
    Status(up::Status),
    /// Stop the testbed and remove its files
    Down(up::Down),
    /// Kill, pause, stop or start nodes
    Node(up::NodeCommand),
    /// Inject a fault into the running testbed
    Fault(fault::FaultCommand),
    /// Run seeded requests, purges and faults, and check the history
    Chaos(chaos::Chaos),
    /// List or run scenarios
    Scenario(scenario::ScenarioCommand),
    /// Replay a log or a mix
    Load(load::Load),
    /// Measure what clients behind anycast addresses notice
    Anycast(anycast::Anycast),
    /// The testbed's origin
    #[command(hide = true)]
    Origin(origin::OriginCommand),
    /// The link between PoPs of a network
    #[command(hide = true)]
    Wan(wan::WanCommand),
}

/// Runs a command and returns the exit code: 0 done, 1 failed, 2 usage, 3 inconclusive or timed out.
///
/// No future leaves this function: the binary would compile all that it awaits once more.
#[tokio::main]
pub async fn run(arguments: Arguments) -> anyhow::Result<u8> {
    let dir = arguments.dir;
    match arguments.command {
        Command::Up(command) => command.run(&dir).await,
        Command::Status(command) => command.run(&dir).await,
        Command::Down(command) => command.run(&dir).await,
        Command::Node(command) => command.run(&dir).await,
        Command::Fault(command) => command.run(&dir).await,
        Command::Chaos(command) => command.run(&dir).await,
        Command::Scenario(command) => command.run(&dir).await,
        Command::Load(command) => command.run(&dir).await,
        Command::Anycast(command) => command.run(&dir).await,
        Command::Origin(command) => command.run().await,
        Command::Wan(command) => command.run().await,
    }
}
