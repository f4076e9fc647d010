//! `starling certificates`: lists, uploads and deletes certificates.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use starling_api::certificates::CERTIFICATE_TIMEOUT;

use super::{
    Body, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape, get_and_print, read_file, show,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling certificates\n  starling certificates set shop fullchain.pem privkey.pem\n  starling certificates delete shop\n\nExit codes: 0 done, 1 failed: nothing was changed, 2 usage, 3 timed out."
)]
pub struct CertificatesOptions {
    #[command(subcommand)]
    pub command: Option<CertificatesCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum CertificatesCommand {
    /// Upload a certificate to all nodes, replacing any of the same name
    Set {
        /// The certificate's name
        name: String,
        /// PEM files with the certificate, its chain and its key; `-` is standard input
        #[arg(required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Delete an uploaded certificate on all nodes
    Delete {
        /// The certificate's name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: CertificatesOptions) -> Result<u8, ClientError> {
    let Some(command) = options.command else {
        return get_and_print(&options.client, "/v1/certificates", show::certificates).await;
    };
    let (answer, client) = match command {
        CertificatesCommand::Set { name, files, client } => {
            let pem = files.iter().map(|path| read_file(path)).collect::<Result<Vec<_>, _>>()?.join("\n");
            let body = Body { kind: "application/x-pem-file", bytes: pem.into() };
            (
                Client::new(&client)?
                    .put(&path_of(&name), body, CERTIFICATE_TIMEOUT + NETWORK_TIMEOUT)
                    .await?,
                client,
            )
        }
        CertificatesCommand::Delete { name, client } => (
            Client::new(&client)?.delete(&path_of(&name), CERTIFICATE_TIMEOUT + NETWORK_TIMEOUT).await?,
            client,
        ),
    };
    show::print(&answer, client.json, show::certificate_set);
    Ok(DONE)
}

fn path_of(name: &str) -> String {
    format!("/v1/certificates/{}", escape(name))
}
