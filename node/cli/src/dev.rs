//! `starling functions dev`: a node of its own with one function, which follows its files.

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Stdio,
    time::Duration,
};

use serde_json::{Value, json};
use starling_base::output::{complain, print_line};
use starling_commands::{
    Client, ClientError, DONE, FAILED, NETWORK_TIMEOUT,
    deploy::{Built, Project, Purpose, is_project, local_secrets},
    functions::{CHANGE_TIMEOUT, DevOptions, deployment, is_bound},
    interruption, items, logs,
    scratch::Scratch,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStdout, Command},
    time::sleep,
};
use walkdir::{DirEntry, WalkDir};

const CHECK_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn run(options: DevOptions) -> Result<u8, ClientError> {
    let settings = options.settings.to_json()?;
    let watched = match build(&options)? {
        Some(built) => built.config.root,
        None => {
            deployment(Value::Null, Some(&options.file))?;
            options.file.clone()
        }
    };
    let interruption = interruption()?;
    let scratch = Scratch::create().map_err(ClientError::Runtime)?;
    let (mut node, admin) = start(&options, &scratch.0).map_err(ClientError::Runtime)?;
    let admin = format!("http://{admin}");
    let client = Client::to(&admin, None, None)?;
    let code = tokio::select! {
        () = follow(&client, &options, &settings, &admin, &watched) => FAILED,
        // The node has said why it ended.
        () = print_requests(node.stdout.take()) => FAILED,
        () = interruption => DONE,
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

async fn follow(client: &Client, options: &DevOptions, settings: &Value, admin: &str, watched: &Path) {
    while !client.is_ready().await.unwrap_or(false) {
        sleep(CHECK_EVERY).await;
    }
    print_line(format_args!("serving on http://{}, with the dashboard at {admin}", options.listen));
    let mut known = None;
    loop {
        // An editor may remove the file for a moment.
        if options.file.exists() && known != Some(fingerprint(watched)) {
            let built = build(options);
            // What the build has written is no change.
            known = Some(fingerprint(watched));
            match load(built, options, settings, admin).await {
                Ok(_) => print_line(format_args!("loaded {}", options.file.display())),
                Err(error) => complain(format_args!("starling: {error}")),
            }
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn load(
    built: Result<Option<Built>, ClientError>,
    options: &DevOptions,
    settings: &Value,
    admin: &str,
) -> Result<Value, ClientError> {
    let client = Client::to(admin, None, None)?;
    let Some(built) = built? else {
        let body = deployment(settings.clone(), Some(&options.file))?;
        return client.put("/v1/functions/default/dev", body, CHANGE_TIMEOUT).await;
    };

    let mut settings = settings.clone();
    for (name, value) in local_secrets(&built.config)? {
        if !is_bound(&settings, &name) {
            settings["secrets"][name] = value.into();
        }
    }
    let mut project = Project::read(&built.config, settings, None)?;
    // A secret outlives versions, so one that has left its file must be removed.
    let listed = client.get("/v1/functions", NETWORK_TIMEOUT).await?;
    for name in items(&listed["functions"][0]["secrets"]).filter_map(Value::as_str) {
        project.drop_secret(name);
    }
    project.upload(client, "default", "dev").await
}

fn build(options: &DevOptions) -> Result<Option<Built>, ClientError> {
    is_project(&options.file)
        .then(|| Built::new(&options.file, options.env.as_deref(), Purpose::Develop))
        .transpose()
}

/// Changes when a file at or below a path does. A log may hold the output of this command.
fn fingerprint(path: &Path) -> u64 {
    let is_source = |entry: &DirEntry| {
        entry.depth() == 0
            || !["node_modules", ".git", ".log", ".out"]
                .iter()
                .any(|end| entry.file_name().as_encoded_bytes().ends_with(end.as_bytes()))
    };
    let mut hasher = DefaultHasher::new();
    for entry in WalkDir::new(path).into_iter().filter_entry(is_source).flatten() {
        let file = fs::metadata(entry.path()).ok().filter(fs::Metadata::is_file);
        file.map(|file| (entry.path(), file.modified().ok(), file.len())).hash(&mut hasher);
    }
    hasher.finish()
}

async fn print_requests(output: Option<ChildStdout>) {
    let Some(mut lines) = output.map(|output| BufReader::new(output).lines()) else { return };
    while let Ok(Some(line)) = lines.next_line().await {
        if let Ok(request) = serde_json::from_str(&line) {
            print_line(logs::human(&request));
        }
    }
}
