//! `starling waf`: the firewall's matches, exclusions and rule sets.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use starling_api::waf::{WafChange, WafSuggestions, exclusion::Exclusion};
use starling_inputs::waf::Files;
use starling_portable::output::complain;

use super::{
    Body, Client, ClientError, ClientOptions, DONE, TIMED_OUT, at, escape, get_and_print, query, show,
};

/// The node compiles a set, and waits for all others.
const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling waf rules set crs /usr/share/modsecurity-crs\n  starling waf matches --service wiki\n  starling waf suggest --apply\n  starling waf exclusions add wiki --rule 942100 --path /api.php --parameter text\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub struct WafOptions {
    #[command(subcommand)]
    command: Option<WafCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum WafCommand {
    /// Show the latest requests that reached the threshold, at all nodes
    Matches {
        /// Show at most so many requests
        #[arg(long, default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        selection: Selection,
    },
    /// Propose exclusions for ordinary use, and list what blocking would still refuse
    Suggest {
        /// Require so many ordinary clients for a suggestion [default: 3, or three writes of a site's only author]
        #[arg(long)]
        clients: Option<usize>,
        /// Add the exclusions on all nodes
        #[arg(long)]
        apply: bool,
        #[command(flatten)]
        selection: Selection,
    },
    /// List the exclusions, or add and remove them on all nodes
    #[command(args_conflicts_with_subcommands = true)]
    Exclusions {
        #[command(subcommand)]
        command: Option<ExclusionsCommand>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// List the rule sets of the mesh, or set and delete them on all nodes
    #[command(args_conflicts_with_subcommands = true)]
    Rules {
        #[command(subcommand)]
        command: Option<SetsCommand>,
        #[command(flatten)]
        client: ClientOptions,
    },
}

#[derive(Args, Debug)]
struct Selection {
    /// Only this service
    #[arg(long)]
    service: Option<String>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum ExclusionsCommand {
    /// Keep rules from some requests of a service
    Add {
        /// The service
        service: String,
        /// The id of a rule; may be repeated
        #[arg(long = "rule", value_name = "ID", required_unless_present = "tags")]
        rules: Vec<u32>,
        /// The tag of rules, such as attack-sqli; may be repeated
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
        /// Only this path; a final * makes it a prefix
        #[arg(long)]
        path: Option<String>,
        /// Only requests with this method
        #[arg(long)]
        method: Option<String>,
        /// Only requests whose body has this type, such as text/calendar
        #[arg(long, value_name = "TYPE")]
        content_type: Option<String>,
        /// Only this parameter of the query or the body
        #[arg(long, value_name = "NAME")]
        parameter: Option<String>,
        /// Only this cookie
        #[arg(long, value_name = "NAME")]
        cookie: Option<String>,
        /// Only this field
        #[arg(long, value_name = "NAME")]
        header: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Remove an exclusion that was added at run time
    Remove {
        /// The service
        service: String,
        /// The id that `starling waf exclusions` shows
        id: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

#[derive(Debug, Subcommand)]
enum SetsCommand {
    /// List the sets
    List(ClientOptions),
    /// Check a set, and give it to all nodes
    Set {
        /// The name that services have in `waf.rules`
        name: String,
        /// A directory, or a .tar.gz archive such as a release of the Core Rule Set
        source: PathBuf,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Delete a set that no service uses
    Delete {
        /// The set
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: WafOptions) -> Result<u8, ClientError> {
    match options.command {
        None => get_and_print(&options.client, "/v1/waf", show::waf::services).await,
        Some(WafCommand::Matches { limit, selection }) => {
            let answer = selection.get("matches", ("limit", Some(limit))).await?;
            show::print(&answer, selection.client.json, show::waf::matches);
            Ok(DONE)
        }
        Some(WafCommand::Suggest { clients, apply, selection }) => {
            let answer = selection.get("suggestions", ("clients", clients)).await?;
            show::print(&answer, selection.client.json, show::waf::suggestions);
            if apply { apply_all(&selection.client, answer).await } else { Ok(DONE) }
        }
        Some(WafCommand::Exclusions { command: None, client }) => {
            get_and_print(&client, "/v1/waf", show::waf::exclusions).await
        }
        Some(WafCommand::Exclusions { command: Some(command), .. }) => match command {
            ExclusionsCommand::Add {
                service,
                rules,
                tags,
                path,
                method,
                content_type,
                parameter,
                cookie,
                header,
                client,
            } => {
                let exclusion =
                    Exclusion { rules, tags, path, method, content_type, parameter, cookie, header };
                changed(&client, exclude(&client, &service, &[exclusion]).await?)
            }
            ExclusionsCommand::Remove { service, id, client } => {
                delete(&client, &format!("exclusions/{}/{}", escape(&service), escape(&id))).await
            }
        },
        Some(WafCommand::Rules { command, client }) => match command.unwrap_or(SetsCommand::List(client)) {
            SetsCommand::List(client) => get_and_print(&client, "/v1/waf", show::waf::sets).await,
            SetsCommand::Set { name, source, client } => {
                let bytes =
                    Files::read(&source).and_then(|files| files.to_archive()).map_err(at(&source))?.into();
                let path = format!("/v1/waf/rules/{}", escape(&name));
                let body = Body { kind: "application/gzip", bytes };
                changed(&client, Client::new(&client)?.put(&path, body, TIMEOUT).await?)
            }
            SetsCommand::Delete { name, client } => {
                delete(&client, &format!("rules/{}", escape(&name))).await
            }
        },
    }
}

impl Selection {
    async fn get(&self, path: &str, (name, number): (&str, Option<usize>)) -> Result<Value, ClientError> {
        let query =
            query([(name, number.map(|number| number.to_string())), ("service", self.service.clone())]);
        Client::new(&self.client)?.get(&format!("/v1/waf/{path}?{query}"), TIMEOUT).await
    }
}

async fn apply_all(client: &ClientOptions, answer: Value) -> Result<u8, ClientError> {
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    let mut code = DONE;
    for suggestion in Client::new(client)?.parse::<WafSuggestions>(answer)?.found.all() {
        by_service.entry(suggestion.service.clone()).or_default().push(suggestion.exclusion.clone());
    }
    for (service, exclusions) in by_service {
        let answer = exclude(client, &service, &exclusions).await?;
        // Standard output stays one document of TOML or JSON.
        complain(format_args!("starling: added these exclusions to the service {service}"));
        code = code.max(exit_code(client, answer)?);
    }
    Ok(code)
}

async fn exclude(
    client: &ClientOptions,
    service: &str,
    exclusions: &[Exclusion],
) -> Result<Value, ClientError> {
    let path = format!("/v1/waf/exclusions/{}", escape(service));
    Client::new(client)?.post(&path, &json!({ "exclusions": exclusions }), TIMEOUT).await
}

async fn delete(client: &ClientOptions, target: &str) -> Result<u8, ClientError> {
    changed(client, Client::new(client)?.delete(&format!("/v1/waf/{target}"), TIMEOUT).await?)
}

fn changed(client: &ClientOptions, answer: Value) -> Result<u8, ClientError> {
    show::print_text(&answer, client.json, answer["summary"].as_str().unwrap_or_default().to_owned());
    exit_code(client, answer)
}

fn exit_code(client: &ClientOptions, answer: Value) -> Result<u8, ClientError> {
    let WafChange { missing, .. } = Client::new(client)?.parse(answer)?;
    for node in &missing {
        complain(format_args!(
            "starling: the change is committed, but {} has not confirmed it: {}",
            node.node, node.reason
        ));
    }
    Ok(if missing.is_empty() { DONE } else { TIMED_OUT })
}
