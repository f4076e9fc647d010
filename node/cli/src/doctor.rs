//! `starling doctor`: shows the diagnosis of a mesh, or looks at this machine if no node answers.

mod bundle;

use std::path::{Path, PathBuf};

use clap::Args;
use http::StatusCode;
use serde_json::json;
use starling_admin::admin::{DIAGNOSIS_TIMEOUT, Diagnosis, Finding, Severity, StatusReport};
use starling_app::{
    config::{self, Sources},
    doctor,
};
use starling_base::output::complain;

use super::{
    Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, client::trust_hint, escape, host, show,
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

pub(super) async fn run(mut options: DoctorOptions) -> Result<u8, ClientError> {
    if options.client.admin.is_none() && options.client.token.is_none() && options.config.is_none() {
        options.client.admin = super::login::Login::stored()?.map(|login| login.admin);
    }
    let packaged =
        Some(Path::new(config::PACKAGED_FILE)).filter(|file| options.client.admin.is_none() && file.exists());
    let sources = options.config.as_deref().or(packaged).map(host::sources);
    if options.client.admin.is_none() {
        let address = sources.as_ref().and_then(|sources| config::load_admin(sources).ok());
        options.client.admin = address.map(|address| format!("http://{address}"));
    }
    let client = Client::new(&options.client)?;
    let start_dir = std::env::current_dir().unwrap_or_default();
    if let Some(file) = sources.as_ref().and_then(|sources| sources.file.as_deref()) {
        host::enter_directory(file);
    }
    let diagnosis = match ask(&client, &options).await {
        Ok(diagnosis) => diagnosis,
        Err(
            error @ (ClientError::Unreachable { .. }
            | ClientError::TimedOut { .. }
            | ClientError::Lost { .. }
            | ClientError::NoNode { .. }
            | ClientError::Malformed { .. }),
        ) => without_node(&error, sources.as_ref()),
        Err(error) => return Err(error),
    };
    show::print_text(&json!(diagnosis), options.client.json, show::diagnosis(&diagnosis));
    if let Some(file) = &options.bundle {
        let written = bundle::write(&start_dir.join(file), &diagnosis, &client, sources.as_ref()).await;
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

fn without_node(error: &ClientError, sources: Option<&Sources>) -> Diagnosis {
    if let ClientError::Unreachable { reason, .. } = error
        && let Some(hint) = trust_hint(reason)
    {
        let finding = Finding::failure("certificates", "the admin API is not trusted", hint).because(reason);
        return Diagnosis { findings: vec![finding], ..Diagnosis::default() };
    }
    let open_files_max = sources.and_then(|sources| host::open_files_max(sources.file.as_deref()?));
    let mut findings =
        sources.map(|sources| doctor::obstacles_of_service(sources, open_files_max)).unwrap_or_default();
    let has_obstacle = findings.iter().any(|finding| finding.severity == Severity::Failure);
    let remedy = match (sources, error) {
        (_, ClientError::TimedOut { .. }) => {
            "the process may hang or be stopped: read its log, and restart it"
        }
        (None, _) => {
            "start it, or correct --admin; with --config FILE this command checks why it does not start"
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
