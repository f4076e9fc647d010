//! `starling sign`: makes a signed URL or cookie. It asks no node.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Error, Result, ensure};
use clap::{Args, ValueEnum};
use starling_admin::admin::request_of;
use starling_api::why::TrialRequest;
use starling_app::config;
use starling_base::{clock::unix_now, output::print_line};
use starling_commands::{ClientError, DONE, read_file, services::read_toml};
use starling_inputs::urls::target_url;
use starling_proto::{cache::key, settings::units::parse_duration};
use starling_rules::signature::{Format, Grant, Signatures, SigningKey};
use starling_service::{
    rules::{Protection, Simulator},
    service::Services,
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling sign https://example.org/files/a.zip --config node.toml --for 10m\n  starling sign https://example.org/files/a.zip --key-id 2027 --key-file secret\n  starling sign https://example.org/video/1/ --prefix /video/1/ --cookie --config node.toml\n  starling sign https://example.org/video/1/i.m3u8 --prefix /video/1/ --format path --config node.toml"
)]
pub struct SignOptions {
    pub url: String,
    /// The signature is valid for this long
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
    pub duration: Duration,
    /// It covers all paths that begin with this, and not only the URL
    #[arg(long, value_name = "PATH")]
    pub prefix: Option<String>,
    /// Print NAME=VALUE for a cookie instead of the URL
    #[arg(long)]
    pub cookie: bool,
    /// Use the first key of the rule in this file that asks the URL for a signature
    #[arg(long, value_name = "FILE", required_unless_present = "key_file", conflicts_with_all = ["key_file", "key_id"])]
    pub config: Option<PathBuf>,
    /// Read the key from this file, or from standard input for -
    #[arg(long, value_name = "FILE", requires = "key_id")]
    pub key_file: Option<PathBuf>,
    /// The id of that key
    #[arg(long, value_name = "ID")]
    pub key_id: Option<String>,
    /// The format for that key; `path` is Starling's token in the path, where relative URLs keep it
    #[arg(long, value_enum, default_value_t = SignFormat::Starling)]
    pub format: SignFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum SignFormat {
    Starling,
    Akamai,
    Path,
}

pub(super) fn run(options: &SignOptions) -> Result<u8, ClientError> {
    print_line(sign(options)?);
    Ok(DONE)
}

fn sign(options: &SignOptions) -> Result<String> {
    let url = target_url(&options.url).map_err(Error::msg)?;
    let simulator = options.config.as_deref().map(simulator).transpose()?;
    let signatures = signatures(options, simulator.as_ref())?;
    let prefix = options.prefix.as_deref();
    let target = key::encode(&url.path_and_query);
    let target = signatures.strip(&target).unwrap_or_else(|| target.into_owned());
    let original = simulator.and_then(|simulator| simulator.original_target(&url.authority, &target));
    let signed = original.as_ref().unwrap_or(&target);
    // A token has no escape for these.
    let is_prefix = |prefix: &str| {
        signed.starts_with(&*key::encode(prefix))
            && prefix.starts_with('/')
            && !prefix.contains(['*', '?', '!'])
    };
    ensure!(prefix.is_none_or(is_prefix), "--prefix must begin the URL's path, and have no `*`, `?` or `!`");
    let is_in_path = matches!(options.format, SignFormat::Path);
    ensure!(
        !is_in_path || signatures.format == Format::Starling,
        "only Starling's token can stand in the path"
    );
    ensure!(!is_in_path || !options.cookie, "give only one of --cookie and --format path");
    let expires_s = (unix_now() + options.duration).as_secs_f64().ceil() as u64;
    let token = signatures
        .sign(&Grant { authority: &url.authority, target: signed, prefix, expires_s })
        .map_err(Error::msg)?;
    let separator = if target.contains('?') { '&' } else { '?' };
    Ok(if options.cookie {
        token
    } else if is_in_path {
        format!("{}://{}/{token}{target}", url.scheme, url.authority)
    } else {
        format!("{}://{}{target}{separator}{token}", url.scheme, url.authority)
    })
}

fn simulator(file: &Path) -> Result<Simulator> {
    let (services, _) = config::parse_draft(&file.display().to_string(), &read_toml(file)?)?;
    Ok(Simulator::new(Services::build(services)?, Protection::default()))
}

fn signatures(options: &SignOptions, simulator: Option<&Simulator>) -> Result<Signatures> {
    if let Some(simulator) = simulator {
        let request = request_of(&TrialRequest { url: options.url.clone(), ..TrialRequest::default() });
        return request
            .ok()
            .and_then(|request| simulator.signatures_for(request))
            .context("no rule of the file asks this URL for a signature");
    }
    let format = match options.format {
        SignFormat::Starling | SignFormat::Path => Format::Starling,
        SignFormat::Akamai => Format::Akamai,
    };
    let (file, id) =
        options.key_file.as_ref().zip(options.key_id.clone()).context("give --key-file and --key-id")?;
    let key = format.decode_key(&read_file(file)?).map_err(Error::msg)?;
    Ok(Signatures { format, parameter: None, keys: vec![SigningKey { id, key, key_file: None, salt: None }] })
}
