//! Who gets the alerts of one service.

use http::Uri;
use starling_proto::settings::{Section, formats::is_dns_name};

const ADDRESSES_MAX: usize = 10;
/// RFC 5321 section 4.5.3.1.
const ADDRESS_BYTES_MAX: usize = 254;

starling_proto::settings! {
    /// These recipients get the [alerts](alerts.md#the-alerts-of-a-site) about the service, its origins and its hosts.
    #[derive(Clone, Debug, PartialEq)]
    pub struct AlertRecipients {
        /// These addresses, at most 10, get the alerts by mail.
        mail: Vec<String> = text().try_map(mail_address).list(),
        /// The mesh posts the alerts to this `https://` or `http://` URL.
        webhook: Option<Uri> = text().try_map(|text| webhook(&text)).optional(),
        /// The webhook's JSON has only the field `text`, for chat tools that refuse other fields, such as
        /// Google Chat.
        text_only: bool = boolean().default(false),
    }
    then Self::check;
}

impl AlertRecipients {
    fn check(&mut self, section: &Section<'_>) {
        section.at_most("mail", ADDRESSES_MAX);
    }
}

fn mail_address(text: String) -> Result<String, String> {
    let is_atom = |word: &str| {
        !word.is_empty()
            && word
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(letter))
    };
    let is_address = text.len() <= ADDRESS_BYTES_MAX
        && text.split_once('@').is_some_and(|(user, domain)| {
            user.split('.').all(is_atom) && is_dns_name(&domain.to_ascii_lowercase())
        });
    if is_address {
        Ok(text)
    } else {
        Err(format!("{text:?} is no mail address such as \"ops@example.org\""))
    }
}

/// No message repeats the URL, which may hold a secret.
fn webhook(text: &str) -> Result<Uri, String> {
    let is_plain = |url: &Uri| {
        let authority = url.authority().map_or("", |authority| authority.as_str());
        matches!(url.scheme_str(), Some("http" | "https"))
            && !authority.contains('@')
            && url.host().is_some_and(|host| !host.is_empty() && (host == authority || url.port().is_some()))
    };
    let url = text.trim().parse().ok().filter(is_plain);
    url.ok_or_else(|| "this is a URL without a user, such as \"https://hooks.example.org/TOKEN\"".to_owned())
}
