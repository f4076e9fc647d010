//! Origin validation (RFC 6811 section 2).

use std::{collections::BTreeSet, fmt};

use starling_api::rpki::{PrefixValidity, Validity};
use starling_proto::traffic::Prefix;

use super::pdu::Roa;

pub(super) fn validity_of(prefix: Prefix, asn: u32, roas: Option<&BTreeSet<Roa>>) -> PrefixValidity {
    let length = prefix.prefix_len();
    let covering = || roas.into_iter().flatten().filter(|roa| roa.prefix.contains(&prefix));
    // AS 0 matches no route (RFC 6483 section 4).
    let of_asn = covering().filter(|roa| roa.asn == asn && asn != 0).max_by_key(|roa| roa.length_max);
    let (validity, reason) = match (of_asn, covering().next_back()) {
        (Some(roa), _) if roa.length_max > length => {
            (Validity::Valid, format!("{roa}; a maxLength of {length} would keep out forged longer prefixes"))
        }
        (Some(roa), _) if roa.length_max == length => (Validity::Valid, roa.to_string()),
        (Some(roa), _) => (Validity::Invalid, format!("it is too long: {roa}")),
        (None, Some(roa)) => (Validity::Invalid, format!("no ROA names AS{asn}: {roa}")),
        (None, None) if roas.is_some() => {
            (Validity::NotFound, "no ROA covers it, so any AS may announce it".into())
        }
        (None, None) => (Validity::Unknown, "no validator has sent current ROAs".into()),
    };
    PrefixValidity { prefix, validity, reason, is_loose: of_asn.is_some_and(|roa| roa.length_max > length) }
}

impl fmt::Display for Roa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the ROA for {} allows AS{} up to /{}", self.prefix, self.asn, self.length_max)
    }
}
