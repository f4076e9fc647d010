//! `starling functions`: shows and changes the functions of the mesh.

mod kv;

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use base64::{Engine, prelude::BASE64_STANDARD};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};
use starling_api::functions::{Options, SCRIPT_BYTES_MAX, WASM_BYTES_MAX};
use starling_portable::text;
use starling_proto::settings::units::{parse_bytes, parse_duration};

use super::{
    Body, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, TIMED_OUT, at, escape, items, read_file,
    show, unreadable,
};

/// The node may take minutes to compile a large component.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(400);
const WASM_MAGIC: &[u8] = b"\0asm";

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling functions dev hello.js\n  starling functions set hello hello.js --service site\n  starling functions set api api.js --when 'http.request.uri.path wildcard \"/api/*\"' --secret KEY --kv DATA\n  starling functions rollback hello\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes do not run the change yet."
)]
pub struct FunctionsOptions {
    #[command(subcommand)]
    pub command: Option<FunctionsCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum FunctionsCommand {
    /// Run a new version of a function on all nodes; what is not given stays as it was
    Set {
        #[command(flatten)]
        function: Named,
        /// A script, or a WebAssembly component for wasi:http
        file: Option<PathBuf>,
        #[command(flatten)]
        settings: Box<Settings>,
    },
    /// Show the versions of a function, and its state at each node
    Show(Named),
    /// Run an earlier version on all nodes
    Rollback {
        #[command(flatten)]
        function: Named,
        /// [default: the one before the current]
        version: Option<u64>,
    },
    /// Delete a function with its versions and secrets
    Delete(Named),
    /// Run a function or a project on this machine, and reload it when its files change
    Dev(Box<DevOptions>),
    /// Read or change the key-value data of a service's functions
    Kv {
        #[command(subcommand)]
        command: kv::KvCommand,
    },
    /// Be a worker of the node that started this process
    #[command(hide = true)]
    Worker {
        /// It is there for `ps`
        service: String,
    },
}

#[derive(Args, Debug)]
pub struct DevOptions {
    /// A project's directory or Wrangler file, a script, or a WebAssembly component for wasi:http
    #[arg(default_value = ".")]
    pub file: PathBuf,
    /// Use this environment of the Wrangler file
    #[arg(long, value_name = "NAME", env = "CLOUDFLARE_ENV")]
    pub env: Option<String>,
    /// Serve it at this address
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8787")]
    pub listen: SocketAddr,
    /// The origin behind fetch(request) [default: none, which answers 404]
    #[arg(long, value_name = "URL")]
    pub origin: Option<String>,
    #[command(flatten)]
    pub settings: Settings,
}

#[derive(Args, Debug)]
pub struct Named {
    /// The function
    pub name: String,
    #[command(flatten)]
    pub service: OfService,
}

#[derive(Args, Debug)]
pub struct OfService {
    /// The service [default: the only one]
    #[arg(long)]
    pub service: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Args, Debug)]
pub struct Settings {
    /// Run it only for the requests that this expression selects; `true` selects all
    #[arg(long, value_name = "EXPRESSION")]
    pub when: Option<String>,
    /// Give it a variable
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = variable)]
    pub variables: Vec<(String, String)>,
    /// Give it a secret: the environment variable NAME, or the content of FILE, which may be -
    #[arg(long = "secret", value_name = "NAME[=FILE]")]
    pub secrets: Vec<String>,
    /// Give it a key-value namespace of its service as env.NAME
    #[arg(long, value_name = "NAME[=NAMESPACE]")]
    pub kv: Vec<String>,
    /// Remove a variable, secret or namespace from it
    #[arg(long, value_name = "NAME")]
    pub unset: Vec<String>,
    /// The CPU time of a call [at first: 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub cpu: Option<Duration>,
    /// Its memory [at first: 128MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub memory: Option<u64>,
    /// The fetches of a call [at first: 50]
    #[arg(long, value_name = "COUNT")]
    pub subrequests: Option<u32>,
    /// The time until the response of a call, and of a pause in its body [at first: 60s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// What a request gets if the function fails [at first: error]
    #[arg(long)]
    pub on_failure: Option<OnFailure>,
    /// Let its requests pass the passwords, signatures and bypasses of other URLs than the visitor's [at first: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub skip_guards: Option<bool>,
    /// Put the cache in front of it, for the responses that say they are public [at first: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub cache: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OnFailure {
    /// The status 503
    Error,
    /// The response that it would get without the function
    Pass,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("write NAME=VALUE")
}

pub(super) async fn run(options: FunctionsOptions) -> Result<u8, ClientError> {
    let (answer, function) = match options.command {
        None => return super::get_and_print(&options.client, "/v1/functions", show::functions).await,
        Some(FunctionsCommand::Dev(_)) => return Err(ClientError::NeedsNode("functions dev")),
        Some(FunctionsCommand::Kv { command }) => return kv::run(command).await,
        Some(FunctionsCommand::Worker { .. }) => return Err(ClientError::NeedsNode("functions worker")),
        Some(FunctionsCommand::Show(function)) => return show_one(&function).await,
        Some(FunctionsCommand::Set { function, file, settings }) => {
            let body = deployment(settings.to_json()?, file.as_deref())?;
            let (client, path) = function.locate().await?;
            (client.put(&path, body, CHANGE_TIMEOUT).await?, function)
        }
        Some(FunctionsCommand::Rollback { function, version }) => {
            let (client, path) = function.locate().await?;
            (
                client.post(&(path + "/rollback"), &json!({ "version": version }), CHANGE_TIMEOUT).await?,
                function,
            )
        }
        Some(FunctionsCommand::Delete(function)) => {
            let (client, path) = function.locate().await?;
            (client.delete(&path, CHANGE_TIMEOUT).await?, function)
        }
    };
    Ok(report_change(&answer, function.service.client.json))
}

/// Returns the exit code.
pub(super) fn report_change(answer: &Value, json: bool) -> u8 {
    show::print(answer, json, show::function_change);
    if answer["missing"].as_array().is_some_and(Vec::is_empty) { DONE } else { TIMED_OUT }
}

async fn show_one(Named { name, service }: &Named) -> Result<u8, ClientError> {
    let (client, wanted) = service.locate().await?;
    let report = client.get("/v1/functions", NETWORK_TIMEOUT).await?;
    let mut all = items(&report["functions"]);
    let function = all.find(|one| one["service"] == *wanted && one["name"] == **name);
    let function = function.with_context(|| format!("there is no function {wanted}/{name}"))?;
    show::print(function, service.client.json, show::function);
    Ok(DONE)
}

/// Adds the code in a file to the settings.
pub fn deployment(mut settings: Value, file: Option<&Path>) -> Result<Body, ClientError> {
    if let Some(file) = file {
        if super::deploy::is_project(file) {
            return Err(ClientError::Failed(format!(
                "{0} is no script: run `starling deploy {0}`",
                file.display()
            )));
        }
        let mut input = open(file)?;
        let mut start = Vec::new();
        input.by_ref().take(WASM_MAGIC.len() as u64).read_to_end(&mut start).map_err(unreadable(file))?;
        let code = start.as_slice().chain(input);
        if start == WASM_MAGIC {
            settings["wasm"] =
                BASE64_STANDARD.encode(take(code, WASM_BYTES_MAX).map_err(unreadable(file))?).into();
        } else {
            let script = text::decode(take(code, SCRIPT_BYTES_MAX).map_err(unreadable(file))?);
            settings["script"] = script
                .ok_or("it is no text in UTF-8 or UTF-16, and no WebAssembly")
                .map_err(at(file))?
                .into();
        }
        settings["file"] =
            file.file_name().filter(|name| *name != "-").map(|name| name.to_string_lossy()).into();
    }
    Ok(Body::json(&settings))
}

/// Reads a file, or standard input for `-`. A longer one is refused without being read to its end.
pub(super) fn read_at_most(file: &Path, bytes_max: usize) -> Result<Vec<u8>, ClientError> {
    take(open(file)?, bytes_max).map_err(unreadable(file))
}

fn open(file: &Path) -> Result<Box<dyn Read>, ClientError> {
    if file.as_os_str() == "-" {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(file).map_err(unreadable(file))?))
}

fn take(input: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)? > bytes_max {
        return Err(io::Error::other(format!(
            "it is larger than the limit of {}",
            text::size(bytes_max as u64)
        )));
    }
    Ok(bytes)
}

/// Whether the result of [`Settings::to_json`] sets or removes this name of `env`.
pub fn is_bound(settings: &Value, name: &str) -> bool {
    ["variables", "secrets", "kv"].iter().any(|kind| settings[kind].get(name).is_some())
}

impl Settings {
    pub fn to_json(&self) -> Result<Value, ClientError> {
        let unset = || self.unset.iter().map(|name| (name.clone(), None)).collect::<BTreeMap<_, _>>();
        let mut variables = unset();
        let mut secrets = unset();
        let mut kv = unset();
        variables.extend(self.variables.iter().map(|(name, value)| (name.clone(), Some(value.clone()))));
        variables
            .extend(self.skip_guards.map(|skips| (Options::SKIP_GUARDS.to_owned(), Some(skips.to_string()))));
        variables.extend(self.cache.map(|caches| (Options::CACHE.to_owned(), Some(caches.to_string()))));
        for binding in &self.kv {
            let (name, namespace) = binding.split_once('=').unwrap_or((binding, binding));
            kv.insert(name.to_owned(), Some(namespace.to_owned()));
        }
        for secret in &self.secrets {
            let (name, file) =
                secret.split_once('=').map_or((&**secret, None), |(name, file)| (name, Some(file)));
            // The message leaves out the file, since a secret may stand there by mistake.
            let value = match file {
                Some(file) => read_file(Path::new(file)).map_err(|_| "the file after `=` cannot be read"),
                None => std::env::var(name).map_err(|_| "the environment has no such variable"),
            };
            let value = value.map_err(|why| ClientError::Failed(format!("--secret {name}: {why}")))?;
            secrets.insert(name.to_owned(), Some(without_line_end(&value).to_owned()));
        }
        let millis = |duration: Option<Duration>| duration.map(|duration| duration.as_millis() as u64);
        Ok(json!({
            "when": self.when,
            "variables": variables,
            "secrets": secrets,
            "kv": kv,
            "cpu_ms": millis(self.cpu),
            "memory_bytes": self.memory,
            "subrequests": self.subrequests,
            "timeout_ms": millis(self.timeout),
            "on_failure": self.on_failure.map(|choice| if choice == OnFailure::Pass { "pass" } else { "error" }),
        }))
    }
}

impl Named {
    async fn locate(&self) -> Result<(Client, String), ClientError> {
        let (client, service) = self.service.locate().await?;
        Ok((client, format!("/v1/functions/{}/{}", escape(&service), escape(&self.name))))
    }
}

impl OfService {
    pub(super) async fn locate(&self) -> Result<(Client, String), ClientError> {
        let client = Client::new(&self.client)?;
        if let Some(service) = &self.service {
            return Ok((client, service.clone()));
        }
        let listed = client.get("/v1/services", NETWORK_TIMEOUT).await?;
        let names: Vec<_> = items(&listed["services"])
            // The published dashboard is never meant.
            .filter(|one| {
                !one["definition"].as_str().is_some_and(|text| text.contains("starling-admin.invalid"))
            })
            .filter_map(|one| one["name"].as_str())
            .collect();
        match names[..] {
            [only] => Ok((client, only.to_owned())),
            _ => Err(ClientError::Failed(format!("--service must name one of these: {}", names.join(", ")))),
        }
    }
}

fn without_line_end(text: &str) -> &str {
    text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(text)
}
