//! `starling services`: lists services, and changes them on all nodes.

use std::{
    io::{IsTerminal, stderr, stdin},
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use starling_api::{rules::ALL, waf::WafReport};
use starling_inputs::{
    excerpt::Excerpts,
    json::{after_comments, without_comments},
};
use starling_portable::output::complain;

use super::{
    APPLIED_TIMEOUT, Body, Client, ClientError, ClientOptions, ConditionalOptions, DONE, FAILED,
    NETWORK_TIMEOUT, TIMED_OUT, apply, escape, get_and_print, query, read_file, show,
    staged::{self, StageOptions},
    unreadable,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling services\n  starling services show shop\n  starling services set shop shop.toml\n  starling services set shop shop.toml --stage lon --for 10m\n  starling services history shop\n  starling services diff shop 3 5\n  starling services rollback shop\n  starling services delete shop\n\nExit codes: 0 done, 1 failed: nothing was changed, 2 usage, 3 timed out: it is not known whether the change is committed."
)]
pub struct ServicesOptions {
    #[command(subcommand)]
    pub command: Option<ServicesCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum ServicesCommand {
    /// Show one service, with its definition
    Show {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Create or change a service on all nodes, and check it by real requests
    Set {
        /// The name
        name: String,
        /// The service's keys as TOML or JSON, or a file with it among its `[[services]]`; `-` is standard input
        file: PathBuf,
        #[command(flatten)]
        staging: StageOptions,
        #[command(flatten)]
        options: ConditionalOptions,
    },
    /// List the versions of a service, with their authors and times
    History {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Compare two versions; by default, show the staged change or else the last one
    Diff {
        /// The name
        name: String,
        /// The old version; 0 is the node's file
        from: Option<String>,
        /// The new version, or `staged` [default: the staged change, or else the current version]
        to: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Make an earlier definition the next version on all nodes
    Rollback {
        /// The name
        name: String,
        /// The version to return to [default: the previous one]
        #[arg(id = "number", value_name = "VERSION")]
        version: Option<u64>,
        #[command(flatten)]
        options: ConditionalOptions,
    },
    /// Show the changes that are staged on one PoP, or were within a week
    Staged {
        /// Only the change of this service
        name: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Bring a staged change to all PoPs now
    Promote {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// End a staged change, so that its PoP serves the current version again
    Abort {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Delete a service on all nodes; purge it first if its name will be reused
    Delete {
        /// The name
        name: String,
        #[command(flatten)]
        options: ConditionalOptions,
    },
    /// Undo all run-time changes of a service, so that each node serves what its file says
    Reset {
        /// The name
        name: String,
        #[command(flatten)]
        options: ConditionalOptions,
    },
}

pub(super) async fn run(options: ServicesOptions) -> Result<u8, ClientError> {
    let Some(command) = options.command else {
        return get_and_print(&options.client, "/v1/services", show::services).await;
    };
    match command {
        ServicesCommand::Show { name, client } => {
            get_and_print(&client, &path_of(&name), show::service).await
        }
        ServicesCommand::History { name, client } => {
            get_and_print(&client, &(path_of(&name) + "/history"), show::history).await
        }
        ServicesCommand::Diff { name, from, to, client } => {
            let query = query([("from", from), ("to", to)]);
            get_and_print(&client, &format!("{}/diff?{query}", path_of(&name)), show::diff).await
        }
        ServicesCommand::Rollback { name, version, options } => {
            let path = path_of(&name) + "/rollback";
            let body = json!({ "version": version });
            match Client::conditional(&options)?.post(&path, &body, 2 * NETWORK_TIMEOUT).await {
                // A retry would return to the version that the first try left.
                Err(error) if error.is_outcome_unknown() && version.is_none() => {
                    complain(format_args!(
                        "starling: it is not known whether the rollback is committed ({error}); see `starling services history` before a retry"
                    ));
                    Ok(TIMED_OUT)
                }
                answer => {
                    let code = changed(&name, answer, &options.client)?;
                    let service = if name == ALL { "NAME" } else { &name };
                    complain(format_args!(
                        "starling: objects that were stored under the former definition stay, with their lifetimes; \
                         `starling purge --all --service {service}` removes them"
                    ));
                    Ok(code)
                }
            }
        }
        ServicesCommand::Staged { name: None, client } => {
            get_and_print(&client, "/v1/staged", show::staged_list).await
        }
        ServicesCommand::Staged { name: Some(name), client } => {
            get_and_print(&client, &(path_of(&name) + "/staged"), show::staged).await
        }
        ServicesCommand::Promote { name, client } => end_staged(&name, "promote", &client).await,
        ServicesCommand::Abort { name, client } => end_staged(&name, "abort", &client).await,
        ServicesCommand::Set { name, file, staging, options } => set(&name, &file, &staging, &options).await,
        ServicesCommand::Reset { name, options } => {
            let path = path_of(&name) + "/reset";
            let answer = Client::conditional(&options)?.post(&path, &json!({}), 2 * NETWORK_TIMEOUT).await;
            changed(&name, answer, &options.client)
        }
        ServicesCommand::Delete { name, options } => {
            if !may_delete(&name, &options.client).await? {
                return Ok(FAILED);
            }
            let answer = Client::conditional(&options)?.delete(&path_of(&name), 2 * NETWORK_TIMEOUT).await;
            changed(&name, answer, &options.client)
        }
    }
}

async fn set(
    name: &str,
    file: &Path,
    staging: &StageOptions,
    options: &ConditionalOptions,
) -> Result<u8, ClientError> {
    let text = read_toml(file)?;
    // An etag covers no list, so with one they are left out like the other sections of a node's file.
    let (text, lists) = match options.if_match {
        Some(_) => (text, Vec::new()),
        None => apply::redirects::split_off(text, file).map_err(super::at(file))?,
    };
    let definition = Excerpts::of(&text).service(name);
    if !may_block(name, &definition, &options.client).await? {
        return Ok(FAILED);
    }
    if !lists.is_empty() {
        let services = [(name.to_owned(), definition)].into();
        let redirects = lists.into_iter().map(|list| (list.name.clone(), list)).collect();
        return apply::send(
            apply::Wanted { services, redirects, ..Default::default() },
            staging,
            &options.client,
        )
        .await;
    }

    let client = Client::conditional(options)?;
    let Some(mut body) = staging.body() else {
        return match client.put(&path_of(name), body_of(definition), 2 * NETWORK_TIMEOUT).await {
            Ok(change) => super::verdict::print(name, change, &options.client).await,
            failure => changed(name, failure, &options.client),
        };
    };

    body["definition"] = definition.into();
    let answer = client.post(&(path_of(name) + "/staged"), &body, APPLIED_TIMEOUT).await;
    let code = print_change(name, answer, &options.client, "staged", show::staged)?;
    if staging.wait && code == DONE { staged::wait(&[name], &options.client).await } else { Ok(code) }
}

/// Asks before it deletes the dashboard or a service of the file, if a person is there to answer.
async fn may_delete(name: &str, client: &ClientOptions) -> Result<bool, ClientError> {
    if !stdin().is_terminal() {
        return Ok(true);
    }
    let service = Client::new(client)?.get(&path_of(name), NETWORK_TIMEOUT).await?;
    if service["is_dashboard"] == true {
        complain("This locks out everybody who uses the dashboard or the API at its host. Delete it? [y/N]");
    } else if service["source"] == "file" {
        complain(format_args!(
            "{name} is defined in the node's file. Delete it on all nodes until `starling services reset`? [y/N]"
        ));
    } else {
        return Ok(true);
    }
    Ok(is_confirmed())
}

/// Shows what a detecting firewall would refuse, and asks before it begins to block, if a person is there to answer.
async fn may_block(name: &str, definition: &str, options: &ClientOptions) -> Result<bool, ClientError> {
    if !blocks(definition) || options.json || !stdin().is_terminal() || !stderr().is_terminal() {
        return Ok(true);
    }
    let client = Client::new(options)?;
    let report: WafReport = client.parse(client.get("/v1/waf", NETWORK_TIMEOUT).await?)?;
    if !report.services.iter().any(|service| service.name == name && service.mode == "detect") {
        return Ok(true);
    }

    let path = path_of(name) + "/preview";
    let body = Some(body_of(definition.to_owned()));
    let preview = client.ask(Method::POST, &path, body, 2 * NETWORK_TIMEOUT).await?;
    let warnings =
        Vec::from_iter(preview["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str));
    if warnings.is_empty() {
        return Ok(true);
    }
    for warning in warnings {
        complain(format_args!("starling: warning: {warning}"));
    }
    complain("Begin to block? [y/N]");
    Ok(is_confirmed())
}

/// The key may stand at the top, below `services.`, or in `[[services]]`, of which an excerpt has only its own.
fn blocks(definition: &str) -> bool {
    let root = toml::Value::Table(definition.parse().unwrap_or_default());
    let services = root.get("services");
    let mut places = [Some(&root), services, services.and_then(|all| all.get(0))].into_iter().flatten();
    places.any(|place| place.get("waf").and_then(|waf| waf.get("mode")?.as_str()) == Some("block"))
}

fn is_confirmed() -> bool {
    let mut answer = String::new();
    stdin().read_line(&mut answer).is_ok() && answer.trim().starts_with(['y', 'Y'])
}

async fn end_staged(name: &str, action: &str, client: &ClientOptions) -> Result<u8, ClientError> {
    let path = format!("{}/staged/{action}", path_of(name));
    let answer = Client::new(client)?.post(&path, &json!({}), APPLIED_TIMEOUT).await;
    print_change(name, answer, client, "staged", show::staged)
}

/// Prints the result of a change. An unknown outcome exits with 3, because the change may be committed.
pub(super) fn changed(
    name: &str,
    answer: Result<Value, ClientError>,
    client: &ClientOptions,
) -> Result<u8, ClientError> {
    print_change(name, answer, client, "show", show::service_set)
}

fn print_change<T: DeserializeOwned>(
    name: &str,
    answer: Result<Value, ClientError>,
    client: &ClientOptions,
    command: &str,
    human: fn(T) -> String,
) -> Result<u8, ClientError> {
    match answer {
        Err(error) if error.is_outcome_unknown() => {
            complain(format_args!(
                "starling: timed out: it is not known whether the change of {name:?} was or will be committed ({error}); \
                 `starling services {command}` shows the current state, and a retry does no harm"
            ));
            Ok(TIMED_OUT)
        }
        answer => {
            show::print(&answer?, client.json, human);
            Ok(DONE)
        }
    }
}

pub(super) fn path_of(name: &str) -> String {
    format!("/v1/services/{}", escape(name))
}

/// Reads configuration in TOML or JSON.
pub fn read_toml(file: &Path) -> Result<String, ClientError> {
    as_toml(read_file(file)?).map_err(std::io::Error::other).map_err(unreadable(file))
}

pub(super) fn body_of(definition: String) -> Body {
    Body { kind: "application/toml", bytes: definition.into() }
}

/// No TOML document begins with a brace, and every JSON object does.
pub fn as_toml(definition: String) -> Result<String, String> {
    if !after_comments(&definition).starts_with('{') {
        // An author on Windows must not differ from the others in every line.
        return Ok(definition.replace("\r\n", "\n"));
    }
    let object: serde_json::Map<String, Value> =
        serde_json::from_str(&without_comments(&definition)).map_err(|error| format!("not JSON: {error}"))?;
    starling_inputs::definition::from_json(&object)
        .map_err(|error| format!("it cannot be converted to TOML: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;

    fn parse(line: &str) -> Result<ServicesOptions, clap::Error> {
        match crate::tests::parse(line)? {
            Command::Services(options) => Ok(options),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn services_are_listed_when_no_subcommand_is_given() {
        let list = parse("starling services --admin http://127.0.0.1:1 --json").unwrap();
        assert!(list.command.is_none() && list.client.json);
        assert_eq!(list.client.admin.as_deref(), Some("http://127.0.0.1:1"));
        let set = parse("starling services set shop - --admin http://127.0.0.1:1").unwrap().command;
        let Some(ServicesCommand::Set { name, file, options, .. }) = set else { panic!("{set:?}") };
        assert_eq!(
            (name.as_str(), file.to_str(), options.client.admin.as_deref()),
            ("shop", Some("-"), Some("http://127.0.0.1:1"))
        );
        assert_eq!(parse("starling services set shop").unwrap_err().exit_code(), 2);
        assert_eq!(parse("starling services remove shop").unwrap_err().exit_code(), 2);
    }

    #[test]
    fn a_blocking_firewall_is_seen_in_every_layout() {
        assert!(blocks("[waf]\nmode = 'block'") && blocks("[services.waf]\nmode = 'block'"));
        let file = Excerpts::of(
            "[[services]]\nname = 'a'\n[[services]]\nname = 'b'\n[services.waf]\nmode = 'block'",
        );
        assert!(blocks(&file.service("b")) && !blocks(&file.service("a")));
    }

    #[test]
    fn a_definition_is_sent_as_toml() {
        assert_eq!(as_toml(" {\"hosts\": []}".to_owned()).unwrap(), "hosts = []\n");
        let commented = "// shop\n{ /* all */ \"origins\": \"http://a/#\" } # end";
        assert_eq!(as_toml(commented.to_owned()).unwrap(), "origins = \"http://a/#\"\n");
        let refusal = as_toml(r#"{"rules": [{}, {"ttl": null}]}"#.to_owned()).unwrap_err();
        assert!(refusal.contains("`rules[1].ttl` is null"), "{refusal}");
        assert_eq!(as_toml("# {\nhosts = []\n".to_owned()).unwrap(), "# {\nhosts = []\n");
        assert_eq!(as_toml("# shop\r\nhosts = []\r\n".to_owned()).unwrap(), "# shop\nhosts = []\n");
        assert_eq!(path_of("a/b"), "/v1/services/a%2Fb");
    }
}
