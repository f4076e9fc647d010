//! `starling audit`: who purged or changed what.

use std::{sync::LazyLock, time::Duration};

use clap::Args;
use starling_api::audit::{AuditFilter, AuditKind, Author};
use starling_portable::{clock::unix_ms, output::complain};
use starling_proto::{settings::units::parse_duration, text::timestamp};

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, items, query, show, system};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling audit\n  starling audit --kind change --service shop\n  starling audit --author deploy --last 24h -n 5000 --json"
)]
pub struct AuditOptions {
    /// Only entries about this service
    #[arg(long)]
    pub service: Option<String>,
    /// Only entries of this token, user, node or address
    #[arg(long, value_name = "NAME")]
    pub author: Option<String>,
    /// Only entries of this kind
    #[arg(long, value_parser = AuditKind::ALL.map(AuditKind::as_str))]
    pub kind: Option<String>,
    /// Only entries of this last time, such as 30m or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub last: Option<Duration>,
    /// Show the newest COUNT entries
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    #[command(flatten)]
    pub client: ClientOptions,
}

pub(super) async fn run(options: AuditOptions) -> Result<u8, ClientError> {
    let AuditOptions { service, author, kind, last, limit, client } = options;
    let since = last.map(|last| timestamp(unix_ms().saturating_sub(last.as_millis() as u64)));
    let filters = [("service", service), ("author", author), ("kind", kind), ("since", since)];
    let node = Client::new(&client)?;
    let mut entries = Vec::<serde_json::Value>::new();
    let mut missing = Vec::new();
    while entries.len() < limit as usize {
        let wanted = AuditFilter::LIMIT_MAX.min(limit as usize - entries.len());
        let before = entries.last().and_then(|entry| entry["id"].as_str()).map(str::to_owned);
        let parameters = [("limit", Some(wanted.to_string()))].into_iter().chain(filters.clone());
        let query = query(parameters.chain([("before", before)]));
        let page = node.get(&format!("/v1/audit?{query}"), NETWORK_TIMEOUT).await?;
        missing.extend(items(&page["missing"]).filter_map(|name| Some(name.as_str()?.to_owned())));
        entries.extend(items(&page["entries"]).cloned());
        if items(&page["entries"]).len() < wanted {
            break;
        }
    }
    missing.sort();
    missing.dedup();
    show::print(&serde_json::json!({ "entries": entries, "missing": missing }), client.json, show::audit);
    if !missing.is_empty() {
        complain(format_args!(
            "starling: note: {} did not answer; their entries show only if other nodes have copies",
            missing.join(", ")
        ));
    }
    Ok(DONE)
}

/// The user that commands report to the node: the one who ran `sudo`, or else the owner of this process.
pub(super) fn local_user() -> Option<&'static str> {
    static USER: LazyLock<Option<String>> = LazyLock::new(|| {
        std::env::var("SUDO_USER").ok().or_else(system::user).filter(|user| Author::is_user(user))
    });
    USER.as_deref()
}
