//! Formats the answers of `starling requests`.

use serde::Deserialize;
use serde_json::Value;
use starling_api::{mesh::Missing, requests::UrlFigures};
use starling_portable::text::printable;

use super::table::{Left, Right, table};
use crate::logs::human;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Report {
    requests: Vec<Value>,
    matched: usize,
    urls: Vec<UrlFigures>,
    missing: Vec<Missing>,
}

pub(crate) fn requests(Report { requests, matched, urls, missing }: Report) -> String {
    let mut text: String = requests.iter().rev().map(|request| human(request) + "\n").collect();
    if !urls.is_empty() {
        let columns =
            [Right("REQUESTS"), Right("5XX"), Right("4XX"), Right("MEAN"), Right("LONGEST"), Left("URL")];
        text += &table(columns, urls.iter().map(row));
    } else if requests.is_empty() {
        text += "No kept request matches.\n";
    } else if matched > requests.len() {
        text += &format!("These are the newest {} of {matched} matches.\n", requests.len());
    }
    text.extend(missing.iter().map(|one| format!("{} was not searched: {}\n", one.node, one.reason)));
    text
}

fn row(url: &UrlFigures) -> [String; 6] {
    [
        url.requests.to_string(),
        url.server_errors.to_string(),
        url.client_errors.to_string(),
        format!("{:.1} ms", url.mean_ms),
        format!("{:.1} ms", url.max_ms),
        printable(&url.url),
    ]
}
