//! What each service has used in a calendar month.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{analytics::Coverage, shares::Shares};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UsageReport {
    /// A calendar month in UTC, such as `2027-01`.
    pub month: String,
    /// The months that are kept, the latest first.
    pub months: Vec<String>,
    /// The services by name, with those that were deleted after some use.
    pub services: Vec<ServiceUsage>,
    pub coverage: Coverage,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceUsage {
    pub service: String,
    /// The finished requests of visitors.
    pub requests: u64,
    /// The body bytes of the responses, as in the access log.
    pub bytes: u64,
    /// The highest `storage_bytes` of the month.
    pub storage_peak_bytes: u64,
    /// The present length of the served files, and of the code, assets and key-value data of functions.
    pub storage_bytes: u64,
    /// The present shares of the service's grant.
    pub shares: Shares,
    pub state: UsageState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UsageState {
    /// No limit is near, or the month is over.
    Ok,
    /// The service has reached its alert, or 80 % of a limit.
    Warning,
    /// The service has reached a monthly limit.
    Refusing,
}

impl UsageReport {
    /// The report as a table of RFC 4180. The name of a service has no character that needs quotes.
    pub fn to_csv(&self) -> String {
        let mut text = "month,service,requests,bytes,storage_peak_bytes\r\n".to_owned();
        text.extend(self.services.iter().map(|row| {
            // A spreadsheet takes a cell that begins with a hyphen for a formula, unless an apostrophe marks it as text.
            let mark = if row.service.starts_with('-') { "'" } else { "" };
            format!(
                "{},{mark}{},{},{},{}\r\n",
                self.month, row.service, row.requests, row.bytes, row.storage_peak_bytes
            )
        }));
        text
    }
}
