//! The entries of a list, and the texts that they are read from.

mod json;
mod lines;
mod names;
mod reading;
mod words;

use std::net::IpAddr;

use ipnet::IpNet;

pub use self::reading::{Listed, read, read_despite_doubts};

const ENTRY_BYTES_MAX: usize = 253;

/// The first and the last address. IPv4 is mapped into IPv6.
pub type Range = (u128, u128);

/// Reads an address, a network, or `FIRST..LAST`.
pub fn range_of(text: &str) -> Option<Range> {
    if let Ok(network) = text.parse::<IpNet>() {
        return Some((number_of(network.network()), number_of(network.broadcast())));
    }
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    Some((number_of(first.parse().ok()?), number_of(last.parse().ok()?)))
        .filter(|(first, last)| first <= last)
}

/// The one spelling of an entry, by which it is found again.
pub fn entry(text: &str) -> Result<String, String> {
    let text = text.trim().to_ascii_lowercase();
    if let Ok(network) =
        text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(|ip| ip.to_canonical().into()))
    {
        let is_one = network.prefix_len() == network.max_prefix_len();
        return Ok(if is_one { network.addr().to_string() } else { network.trunc().to_string() });
    }
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let word = text.strip_prefix("as").filter(|number| is_number(number)).unwrap_or(&text);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte);
    // Digits and dots alone are a mistyped address.
    let is_word = word.bytes().all(is_allowed)
        && (is_number(word) || word.bytes().any(|byte| byte.is_ascii_alphabetic()));
    if range_of(word).is_some() || (is_word && word.len() <= ENTRY_BYTES_MAX) {
        return Ok(word.to_owned());
    }
    Err(format!(
        "{:?} is no address, network, AS number, country or host",
        &text[..text.floor_char_boundary(60)]
    ))
}

/// The spelling of an entry that is being added. It refuses a mistake that lists may hold already.
pub fn new_entry(text: &str) -> Result<String, String> {
    if text.trim().eq_ignore_ascii_case("uk") {
        return Err(format!("the list {}", names::NOT_A_COUNTRY));
    }
    entry(&names::with_joined_systems(text))
}

fn number_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().into(),
        IpAddr::V6(address) => address.into(),
    }
}
