//! `starling lists`: shows the lists that rules read, and changes them on all nodes.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use serde_json::json;
use starling_inputs::{list, redirects};
use starling_portable::output::complain;
use starling_proto::settings::units::parse_duration;

use super::{
    Body, Client, ClientError, ClientOptions, DONE, TIMED_OUT, at, escape, get_and_print, show, tables,
};

/// The node may take a minute to fetch and commit a long list.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(80);

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling lists\n  starling lists add blocked 192.0.2.0/24 --for 1h\n  starling lists add blocked --file networks.txt\n  starling lists add moved /old /new 308\n  starling lists add moved --file redirects.csv\n  starling lists follow drop https://www.spamhaus.org/drop/drop_v4.json --every 12h\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub struct ListsOptions {
    #[command(subcommand)]
    pub command: Option<ListsCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum ListsCommand {
    /// Show the entries of a list
    Show(Named),
    /// Add entries on all nodes; the list is created if needed
    Add {
        #[command(flatten)]
        entries: Entries,
        /// Let them expire after this time
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
        duration: Option<Duration>,
    },
    /// Remove entries that a command or a limit has added
    Remove(Entries),
    /// Fill a list from URLs, now and at an interval
    Follow {
        #[command(flatten)]
        list: Named,
        /// Each has a list in lines or in JSON
        #[arg(value_name = "URL", required = true)]
        urls: Vec<String>,
        /// The interval
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
        every: Duration,
    },
    /// Delete the entries and URLs that a list got at run time
    Delete(Named),
}

#[derive(Args, Debug)]
pub struct Named {
    /// The list, which rules call $NAME
    pub name: String,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Args, Debug)]
pub struct Entries {
    #[command(flatten)]
    pub list: Named,
    /// Addresses, networks, AS numbers, countries or hosts; or a redirect, as SOURCE TARGET [STATUS] [OPTION]...
    #[arg(value_name = "ENTRY", required_unless_present = "file")]
    pub entries: Vec<String>,
    /// Read entries from this file (lines, CSV, JSON, or a server's `deny` rules), or from standard input for -
    #[arg(long)]
    pub file: Option<PathBuf>,
}

pub(super) async fn run(options: ListsOptions) -> Result<u8, ClientError> {
    let Some(command) = options.command else {
        return get_and_print(&options.client, "/v1/lists", show::lists).await;
    };
    let (answer, list) = match command {
        ListsCommand::Show(list) => {
            return get_and_print(&list.client, &list.path(), show::list_entries).await;
        }
        ListsCommand::Add { entries, duration } => return edit(entries, Verb::Add, duration).await,
        ListsCommand::Remove(entries) => return edit(entries, Verb::Remove, None).await,
        ListsCommand::Follow { list, urls, every } => {
            let body = Body::json(&json!({ "urls": urls, "refresh_ms": every.as_millis() as u64 }));
            (Client::new(&list.client)?.put(&(list.path() + "/feed"), body, CHANGE_TIMEOUT).await?, list)
        }
        ListsCommand::Delete(list) => {
            (Client::new(&list.client)?.delete(&list.path(), CHANGE_TIMEOUT).await?, list)
        }
    };
    Ok(changed(&answer, &list))
}

#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Add,
    Remove,
}

async fn edit(
    Entries { list, mut entries, file }: Entries,
    verb: Verb,
    duration: Option<Duration>,
) -> Result<u8, ClientError> {
    let text =
        file.as_deref().map(|file| tables::read(file, tables::BYTES_MAX)).transpose()?.unwrap_or_default();
    let has_source = |entry: &String| redirects::is_entry(entry) || redirects::is_source(entry);
    if redirects::is_table(&text) || entries.iter().any(has_source) {
        if duration.is_some() {
            return Err(anyhow::anyhow!("redirects do not expire: leave out --for").into());
        }
        return edit_redirects(&list, verb, entries, text).await;
    }

    // The shell splits `AS 64500`, whose first word would be American Samoa.
    entries.dedup_by(|number, prefix| {
        let is_split = prefix.eq_ignore_ascii_case("as") && number.parse::<u32>().is_ok();
        if is_split {
            prefix.push_str(number);
        }
        is_split
    });
    if let Some(file) = file {
        let listed = list::read(&text).map_err(at(&file))?;
        if let Some(note) = listed.note() {
            complain(format_args!("starling: note: {}: {note}", file.display()));
        }
        entries.extend(listed.entries);
    }
    let verb = if verb == Verb::Add { "add" } else { "remove" };
    let body =
        json!({ verb: entries, "expires_in_ms": duration.map(|duration| duration.as_millis() as u64) });
    Ok(changed(&Client::new(&list.client)?.post(&list.path(), &body, CHANGE_TIMEOUT).await?, &list))
}

/// The arguments are whole redirects, the words of one, or the sources to remove.
async fn edit_redirects(
    list: &Named,
    verb: Verb,
    mut arguments: Vec<String>,
    table: String,
) -> Result<u8, ClientError> {
    // The table's other columns could make it larger than a request may be.
    let listed = redirects::read(&table).map_err(|why| anyhow::anyhow!("list {}: {why}", list.name))?;
    let body = match verb {
        Verb::Add => {
            if !arguments.iter().all(|text| redirects::is_entry(text)) {
                let words = Vec::from_iter(arguments.iter().map(|word| word.replace(' ', "%20")));
                arguments = vec![words.join(" ")];
            }
            for (line, number) in arguments.iter().zip(1..) {
                let refusal = |why| anyhow::anyhow!("list {}: entry {number}: {why}", list.name);
                line.parse::<redirects::Redirect>().map_err(refusal)?;
            }
            let lines =
                listed.iter().map(redirects::Redirect::line).chain(arguments.iter().map(String::as_str));
            json!({ "add": Vec::from_iter(lines) })
        }
        Verb::Remove => {
            arguments.extend(listed.iter().map(|redirect| redirect.source().to_owned()));
            json!({ "remove": arguments })
        }
    };
    let answer =
        Client::new(&list.client)?.post(&(list.path() + "/redirects"), &body, CHANGE_TIMEOUT).await?;
    Ok(changed(&answer, list))
}

fn changed(answer: &serde_json::Value, list: &Named) -> u8 {
    show::print(answer, list.client.json, show::list_change);
    if answer["complete"] == true {
        return DONE;
    }
    complain(format_args!(
        "starling: the change is committed, but these nodes have not confirmed it: {}",
        answer["missing"]
    ));
    TIMED_OUT
}

impl Named {
    fn path(&self) -> String {
        format!("/v1/lists/{}", escape(self.name.trim_start_matches('$')))
    }
}
