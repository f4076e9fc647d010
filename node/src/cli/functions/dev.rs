//! `starling functions dev`: a node of its own with one function, which follows its file.

use std::{
    fs::{self, DirBuilder},
    io,
    net::{SocketAddr, TcpListener},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use clap::Args;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStdout, Command},
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use super::{CHANGE_TIMEOUT, Settings, deployment};
use crate::{
    cli::{
        ClientOptions, DONE, FAILED,
        client::{Client, ClientError},
        logs,
    },
    output::{complain, print_line},
};

const CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct DevOptions {
    /// A script, or a WebAssembly component for wasi:http
    pub file: PathBuf,
    /// Serve it at this address
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8787")]
    pub listen: SocketAddr,
    /// The origin behind fetch(request) [default: none, which answers 404]
    #[arg(long, value_name = "URL")]
    pub origin: Option<String>,
    #[command(flatten)]
    pub settings: Settings,
}

/// The node's directory, with the cache and the key-value data.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // It lies among the temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub(super) async fn run(options: DevOptions) -> Result<u8, ClientError> {
    let settings = options.settings.to_json()?;
    deployment(Value::Null, Some(&options.file))?;
    let listen = |kind| signal(kind).map_err(ClientError::Runtime);
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let scratch = Scratch(std::env::temp_dir().join(format!("starling-dev-{:016x}", rand::random::<u64>())));
    let (mut node, admin) = start(&options, &scratch.0).map_err(ClientError::Runtime)?;
    let admin = format!("http://{admin}");
    let client =
        Client::new(&ClientOptions { admin: Some(admin.clone()), token: None, ca_file: None, json: false })?;
    let code = tokio::select! {
        () = follow(&client, &options, &settings, &admin) => FAILED,
        // The node has said why it ended.
        () = print_requests(node.stdout.take()) => FAILED,
        _ = interrupt.recv() => DONE,
        _ = terminate.recv() => DONE,
    };
    node.kill().await.map(|()| code).map_err(ClientError::Runtime)
}

fn start(options: &DevOptions, dir: &Path) -> io::Result<(Child, SocketAddr)> {
    let admin = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut config = json!({
        "node": { "name": "dev", "data": dir.join("data"), "http": [options.listen], "admin": [admin] },
        "log": { "level": "error", "access": "full" },
        "store": { "disk_bytes_max": "256MiB", "memory_bytes_max": "64MiB" },
        // The services that a developer tries it with run on this machine.
        "functions": { "allow_networks": ["127.0.0.0/8", "::1/128"] },
    });
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["node", "--config"]).arg(dir.join("node.toml"));
    match &options.origin {
        Some(origin) => drop(command.args(["--origin", origin])),
        None => config["services"] = json!([{ "name": "default", "hosts": ["*"], "bucket": {} }]),
    }
    DirBuilder::new().mode(0o700).create(dir)?;
    fs::write(dir.join("node.toml"), toml::to_string(&config).map_err(io::Error::other)?)?;
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"STARLING_"))
    {
        command.env_remove(name);
    }
    Ok((
        command.stdin(Stdio::null()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true).spawn()?,
        admin,
    ))
}

async fn follow(client: &Client, options: &DevOptions, settings: &Value, admin: &str) {
    while !client.is_ready().await.unwrap_or(false) {
        sleep(CHECK_EVERY).await;
    }
    print_line(format_args!("serving on http://{}, with the dashboard at {admin}", options.listen));
    let (file, mut known) = (&options.file, None);
    loop {
        let state = fs::metadata(file).ok().map(|metadata| (metadata.modified().ok(), metadata.len()));
        // An editor may remove the file for a moment.
        if state.is_some() && std::mem::replace(&mut known, state) != state {
            let set = async {
                client
                    .put(
                        "/v1/functions/default/dev",
                        deployment(settings.clone(), Some(file))?,
                        CHANGE_TIMEOUT,
                    )
                    .await
            };
            match set.await {
                Ok(_) => print_line(format_args!("loaded {}", file.display())),
                Err(error) => complain(format_args!("starling: {error}")),
            }
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn print_requests(output: Option<ChildStdout>) {
    let Some(mut lines) = output.map(|output| BufReader::new(output).lines()) else { return };
    while let Ok(Some(line)) = lines.next_line().await {
        if let Ok(request) = serde_json::from_str(&line) {
            print_line(logs::human(&request));
        }
    }
}
