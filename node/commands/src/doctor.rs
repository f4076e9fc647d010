//! `starling doctor`: shows the diagnosis of a mesh, or looks at this machine if no node answers.

mod bundle;

use std::path::PathBuf;

use clap::Args;
use http::StatusCode;
use serde_json::json;
use starling_api::{
    doctor::{DIAGNOSIS_TIMEOUT, Diagnosis, Finding, Severity},
    status::StatusReport,
};
use starling_portable::output::complain;

use super::{
    Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, client::trust_hint, escape, show,
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling doctor\n  starling doctor --service shop --json\n  starling doctor --bundle support.tar.gz\n\nExit codes: 0 no failure (there may be warnings), 1 a failure, 2 usage."
)]
pub struct DoctorOptions {
    /// Check the hosts, certificates and origins of this service only
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Also write a support archive (.tar.gz) that holds no secrets
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<PathBuf>,
    /// The configuration of this machine's node. It gives the default of --admin, and is checked if no node answers
    /// [default without --admin: /etc/starling/node.toml]
    #[arg(long, value_name = "FILE", env = "STARLING_CONFIG")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// The node of this machine, as far as its configuration shows it.
pub trait LocalNode {
    /// What keeps it from starting.
    fn obstacles(&self) -> Vec<Finding>;

    /// Its settings, without secrets.
    fn settings(&self) -> String;
}

/// Without `local`, it knows only what the API says. `version` is that of this program.
pub async fn run(
    options: DoctorOptions,
    local: Option<&dyn LocalNode>,
    version: &str,
) -> Result<u8, ClientError> {
    if options.config.is_some() && local.is_none() {
        return Err(ClientError::NeedsNode("doctor --config"));
    }
    let client = Client::new(&options.client)?;
    // A look at the local node changes the directory.
    let start_dir = std::env::current_dir().unwrap_or_default();
    let diagnosis = match ask(&client, &options).await {
        Ok(diagnosis) => diagnosis,
        Err(
            error @ (ClientError::Unreachable { .. }
            | ClientError::TimedOut { .. }
            | ClientError::Lost { .. }
            | ClientError::NoNode { .. }
            | ClientError::Malformed { .. }),
        ) => without_node(&error, local),
        Err(error) => return Err(error),
    };
    show::print_text(&json!(diagnosis), options.client.json, show::diagnosis(&diagnosis));
    if let Some(file) = &options.bundle {
        let written = bundle::write(&start_dir.join(file), &diagnosis, &client, local, version).await;
        written
            .map_err(|error| ClientError::Failed(format!("{} cannot be written: {error}", file.display())))?;
        complain(format_args!(
            "starling: wrote {}; it names your nodes, addresses and hosts",
            file.display()
        ));
    }
    Ok(if diagnosis.has_failure() { FAILED } else { DONE })
}

async fn ask(client: &Client, options: &DoctorOptions) -> Result<Diagnosis, ClientError> {
    let service =
        options.service.as_deref().map(|name| format!("&service={}", escape(name))).unwrap_or_default();
    let path = format!("/v1/doctor?details={}{service}", options.bundle.is_some());
    match client.get(&path, DIAGNOSIS_TIMEOUT + NETWORK_TIMEOUT).await {
        Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => {
            let status: StatusReport = client.parse(client.get("/v1/status", NETWORK_TIMEOUT).await?)?;
            let problem = format!("{} runs an earlier release, which cannot examine the mesh", status.node);
            let mut findings =
                vec![Finding::failure("nodes", problem, "upgrade it, or give another node by --admin")];
            findings.extend(status.problems.iter().map(|line| Finding::of_status(line)));
            Ok(Diagnosis { findings, ..Diagnosis::default() })
        }
        answer => client.parse(answer?),
    }
}

fn without_node(error: &ClientError, local: Option<&dyn LocalNode>) -> Diagnosis {
    if let ClientError::Unreachable { reason, .. } = error
        && let Some(hint) = trust_hint(reason)
    {
        let finding = Finding::failure("certificates", "the admin API is not trusted", hint).because(reason);
        return Diagnosis { findings: vec![finding], ..Diagnosis::default() };
    }
    let mut findings = local.map(LocalNode::obstacles).unwrap_or_default();
    let has_obstacle = findings.iter().any(|finding| finding.severity == Severity::Failure);
    let remedy = match (local, error) {
        (_, ClientError::TimedOut { .. }) => {
            "the process may hang or be stopped: read its log, and restart it"
        }
        (None, _) => {
            "start it, or correct --admin; on the node's machine, --config FILE checks why it does not start"
        }
        (Some(_), _) if has_obstacle => "mend the failures below, and start it",
        (Some(_), _) => {
            "its configuration is valid, so start it (`systemctl start starling`); `journalctl -u starling` shows why it ended"
        }
    };
    findings.sort_by_key(|finding| finding.severity);
    findings.insert(0, Finding::failure("nodes", "no node answers", remedy).because(error));
    Diagnosis { findings, ..Diagnosis::default() }
}
