//! The W3C extended format, in which CloudFront writes: columns that a line `#Fields:` names.

use crate::names::{Name, Values};

/// The first columns of CloudFront, for a log that has lost its header.
const CLOUDFRONT: &str = "date time x-edge-location sc-bytes c-ip cs-method cs(Host) cs-uri-stem sc-status \
    cs(Referer) cs(User-Agent) cs-uri-query cs(Cookie) x-edge-result-type x-edge-request-id x-host-header cs-protocol";

pub(crate) struct Columns {
    names: Vec<Option<Name>>,
    is_assumed: bool,
}

impl Columns {
    pub fn named(names: &str) -> Self {
        Self { names: names.split_ascii_whitespace().map(Name::of).collect(), is_assumed: false }
    }

    pub fn assumed() -> Self {
        Self { is_assumed: true, ..Self::named(CLOUDFRONT) }
    }

    pub fn parse(&self, line: &str) -> Option<Values> {
        let cells = line.split(if self.is_assumed || line.contains('\t') { '\t' } else { ' ' });
        let count = cells.clone().count();
        let is_dated = || line.get(4..5) == Some("-") && line.get(10..11) == Some("\t");
        let fits =
            if self.is_assumed { count >= self.names.len() && is_dated() } else { count == self.names.len() };
        // A first cell with a space has a container's prefix.
        (fits && !cells.clone().next()?.contains(' ')).then(|| {
            let mut values = Values::new();
            let known = self.names.iter().zip(cells).filter_map(|(name, cell)| Some(((*name)?, cell)));
            known.for_each(|(name, cell)| values.offer(name, cell));
            values
        })
    }
}
