//! The small client, as the tests run it. `node/client` builds the one that is released.

use std::process::ExitCode;

fn main() -> ExitCode {
    starling_commands::small::main(env!("CARGO_PKG_VERSION"))
}
