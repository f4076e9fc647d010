//! `starling login` and `starling logout`, and the file that keeps the session for the other commands.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use clap::Args;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use starling_portable::{
    output::{complain, print_line},
    private_file::replace_secret,
};

use super::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, read_file, show,
    system::{self, Resolved},
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling login 'https://cdn.example.org/#/join?code=stl_ann~1_3fa9'\n  starling login https://cdn.example.org\n  starling login\n\nExit codes: 0 done, 1 failed, 2 usage."
)]
pub struct LoginOptions {
    /// A link, - to read one from standard input, or the dashboard's address to get one there; without any, show who is signed in
    link: Option<String>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Serialize, Deserialize)]
pub struct Login {
    pub admin: String,
    pub token: String,
    pub ca_file: Option<PathBuf>,
}

impl Login {
    /// A damaged file is an error, since the command would otherwise go to another mesh.
    pub fn stored() -> Result<Option<Self>, ClientError> {
        let Some(file) = file().ok().filter(|file| file.exists()) else { return Ok(None) };
        serde_json::from_str(&read_file(&file)?).map_err(|error| failed(&file, &error.into()))
    }
}

pub(super) async fn login(LoginOptions { link, client }: LoginOptions) -> Result<u8, ClientError> {
    let Some(link) = link else { return super::get_and_print(&client, "/v1/session", show::caller).await };
    let link = if link == "-" { read_file(Path::new("-"))? } else { link };
    let is_address = link.contains("://") && !link.contains('#');
    let link = if is_address { ask_for_link(link.trim())? } else { link };
    let Some((base, code)) = link.trim().split_once("#/join?code=") else {
        let message = "this is no invitation: get a link from `starling team invite`, or from your account in the dashboard";
        return Err(ClientError::Failed(message.to_owned()));
    };
    // The link works once, so a directory that cannot be written must fail first.
    let file = file()?;
    let save = |login: Option<Login>| {
        let write = || {
            file.parent().map_or(Ok(()), fs::create_dir_all)?;
            replace_secret(&file, &serde_json::to_string(&login)?)
        };
        write().map_err(|error| failed(&file, &error))
    };
    save(Login::stored().ok().flatten())?;
    // A token of another mesh must not go to the link's host.
    let node = Client::to(base, None, client.ca_file.as_deref())?;
    let code = percent_encoding::percent_decode_str(code).decode_utf8_lossy();
    let mut answer = node.post("/v1/session", &serde_json::json!({ "code": code }), APPLIED_TIMEOUT).await?;
    let token = node.parse(answer.get_mut("token").map(serde_json::Value::take).unwrap_or_default())?;
    let login =
        Login { admin: node.base, token, ca_file: client.ca_file.and_then(|file| file.resolved().ok()) };
    save(Some(login))?;
    show::print(&answer, client.json, show::caller);
    Ok(DONE)
}

/// Passkeys and single sign-on need a browser, which may be on another machine.
fn ask_for_link(dashboard: &str) -> Result<String, ClientError> {
    let base = dashboard.trim_end_matches('/');
    complain(format_args!(
        "Sign in at {base}/#/account, choose \"Link another device\", and paste the link here:"
    ));
    let mut link = String::new();
    io::stdin()
        .read_line(&mut link)
        .map_err(|error| ClientError::Failed(format!("the link cannot be read: {error}")))?;
    Ok(link)
}

pub(super) async fn logout() -> Result<u8, ClientError> {
    let Some(login) = Login::stored()? else {
        print_line("nobody is signed in");
        return Ok(DONE);
    };
    let file = file()?;
    fs::remove_file(&file).map_err(|error| failed(&file, &error))?;
    let client = Client::to(&login.admin, Some(login.token), login.ca_file.as_deref())?;
    match client.delete("/v1/session", APPLIED_TIMEOUT).await {
        Ok(_) | Err(ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. }) => {
            print_line(format_args!(
                "signed out\n\
                 to sign in again, run `starling login {}`; without a passkey or single sign-on, ask an administrator for a link",
                login.admin
            ));
            Ok(DONE)
        }
        Err(error) => {
            Err(ClientError::Failed(format!("the session is forgotten here, but not revoked: {error}")))
        }
    }
}

fn file() -> Result<PathBuf, ClientError> {
    let (variable, folder) = system::SETTINGS;
    let directory = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let settings = directory("XDG_CONFIG_HOME").or_else(|| Some(directory(variable)?.join(folder)));
    let unset =
        || ClientError::Failed(format!("set {variable} or XDG_CONFIG_HOME, where the session is kept"));
    Ok(settings.ok_or_else(unset)?.join("starling").join("login.json"))
}

fn failed(file: &Path, error: &io::Error) -> ClientError {
    ClientError::Failed(format!("the session's file {} cannot be used: {error}", file.display()))
}
