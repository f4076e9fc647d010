//! `starling`: one node, or a command to one.

use std::process::ExitCode;

use starling_allocator as _;

fn main() -> ExitCode {
    starling_admin::admin::install_manual(starling_manual::files!());
    starling_cli::main()
}
