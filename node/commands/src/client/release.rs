//! What this program says when the node runs another release.

use std::{cmp::Ordering, sync::Once};

use http::{HeaderMap, StatusCode};
use starling_api::{VERSION_FIELD, error::NO_SUCH_ROUTE};
use starling_portable::{output::complain, text::printable};

const OWN: &str = env!("CARGO_PKG_VERSION");
/// How released nodes refuse a field of a request, and a key of a service.
const UNKNOWN: [&str; 2] = ["unknown ", "there is no such key"];

/// The release of the node that has sent a response. Nodes up to 0.5.0 do not name theirs.
pub(super) struct Release(Option<String>);

impl Release {
    pub fn of(response: &HeaderMap) -> Self {
        Self(response.get(VERSION_FIELD).and_then(|version| version.to_str().ok()).map(printable))
    }

    /// Says once what this program lacks, if it is the older one.
    pub fn note_if_later(&self) {
        static NOTED: Once = Once::new();
        if let Some(version) = self.0.as_ref().filter(|_| self.compare().is_gt()) {
            NOTED.call_once(|| {
                complain(format_args!(
                    "starling: note: the node runs {version}, and this program is {OWN}: it lacks the commands and \
                     options that have come since, and only --json shows new fields"
                ));
            });
        }
    }

    /// Says in a refusal what the node lacks, if it is the older one.
    pub fn explain(&self, status: StatusCode, message: String) -> String {
        if self.compare().is_ge() {
            return message;
        }
        let named = self.0.as_ref().map(|version| format!(" ({version})")).unwrap_or_default();
        let earlier = format!("this node runs an earlier release{named}");
        if message == NO_SUCH_ROUTE {
            format!("{earlier}, which cannot answer that; nothing was changed")
        } else if matches!(status.as_u16(), 400 | 422) && UNKNOWN.iter().any(|words| message.contains(words))
        {
            format!("{message}; {earlier}, which may lack it")
        } else {
            message
        }
    }

    /// Releases that differ only in their last number have the same API.
    fn compare(&self) -> Ordering {
        let numbers =
            |version: &str| Vec::from_iter(version.split('.').take(2).map(|part| part.parse::<u32>().ok()));
        self.0.as_deref().map(numbers).cmp(&Some(numbers(OWN)))
    }
}
