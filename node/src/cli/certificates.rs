//! `starling certificates`: what clients are shown, and certificates for all nodes.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{
    ClientOptions, DONE, WAY,
    client::{Body, Client, ClientError, escape, read_file},
    show, tell,
};

/// What to do with certificates; without a command, they are listed.
#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling certificates\n  starling certificates set shop fullchain.pem privkey.pem\n  starling certificates delete shop\n\nExit codes: 0 done, 1 failed: nothing was changed, 2 usage, 3 timed out."
)]
pub struct CertificatesOptions {
    /// What to do.
    #[command(subcommand)]
    pub command: Option<CertificatesCommand>,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientOptions,
}

/// Commands about certificates.
#[derive(Debug, Subcommand)]
pub enum CertificatesCommand {
    /// Give a certificate to all nodes, in place of what had this name
    Set {
        /// What it is called
        name: String,
        /// The certificate, who signed it, and its key, as PEM in one file or several; `-` is standard input
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// How to reach the node.
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Take a certificate back that was given to all nodes
    Delete {
        /// What it is called
        name: String,
        /// How to reach the node.
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: CertificatesOptions) -> Result<u8, ClientError> {
    let Some(command) = options.command else {
        return tell(&options.client, "/v1/certificates", show::certificates).await;
    };
    let (answer, client) = match command {
        CertificatesCommand::Set { name, files, client } => {
            let pem = files.iter().map(|path| read_file(path)).collect::<Result<Vec<_>, _>>()?.join("\n");
            let body = Body { kind: "application/x-pem-file", bytes: pem.into() };
            (Client::new(&client)?.put(&path_of(&name), body, 2 * WAY).await?, client)
        }
        CertificatesCommand::Delete { name, client } => {
            (Client::new(&client)?.delete(&path_of(&name), 2 * WAY).await?, client)
        }
    };
    show::print(&answer, client.json, show::certificate_set);
    Ok(DONE)
}

fn path_of(name: &str) -> String {
    let name = escape(name);
    format!("/v1/certificates/{name}")
}
