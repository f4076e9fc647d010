//! Ends `services set` with the check of the service.

use http::StatusCode;
use serde_json::Value;
use starling_api::{check::CHECK_TIMEOUT, rules::ALL};
use starling_portable::output::complain;

use super::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, escape,
    services::{changed, path_of},
    show,
};

/// Prints a committed change and its check. The exit code speaks of the change alone.
pub(super) async fn print(name: &str, mut change: Value, options: &ClientOptions) -> Result<u8, ClientError> {
    if options.json {
        if let (Some(report), Some(members)) = (check(name, &change, options).await, change.as_object_mut()) {
            members.insert("check".to_owned(), report);
        }
        return changed(name, Ok(change), options);
    }
    changed(name, Ok(change.clone()), options)?;
    if let Some(report) = check(name, &change, options).await {
        show::print(&report, false, show::check);
    }
    Ok(DONE)
}

async fn check(name: &str, change: &Value, options: &ClientOptions) -> Option<Value> {
    if name == ALL {
        return None;
    }
    let id = change["id"].as_str()?;
    let path = format!("{}/check?after={}", path_of(name), escape(id));
    let why = match Client::new(options).ok()?.get(&path, CHECK_TIMEOUT + APPLIED_TIMEOUT).await {
        Ok(report) => return Some(report),
        Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => {
            "the node runs an earlier release, or lacks the service".to_owned()
        }
        Err(error) => error.to_string(),
    };
    complain(format_args!("starling: the change is committed, but not checked: {why}"));
    None
}
