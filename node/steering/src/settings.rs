//! The keys of `steering` in a service.

use starling_origin::{HealthSettings, OriginSettings};
use starling_proto::settings::{Format, Section, formats};
use starling_rum::Probes;

const CDNS_MAX: usize = 8;

starling_proto::settings! {
    /// DNS and video players [share the visitors among several CDNs](multi-cdn.md).
    #[derive(Clone, Debug, PartialEq)]
    pub struct Settings {
        /// The DNS server steers these names, such as `"www.cdn.example"`. Each must be covered by `names` in
        /// one of [`dns.zones`](configuration.md#dnszones), and must not be the apex.
        names: Vec<String> = dns_name().list(),
        cdns: Vec<CdnSettings> = tables_of(CdnKeys::build),
        /// Nodes check the other CDNs in this way.
        health: HealthSettings = table(),
        /// A CDN is slow if it takes longer than the fastest by this percentage plus 10 ms. A slow CDN gets
        /// only `standby_percent` of the visitors.
        margin_percent: u32 = number(0..=1_000).default(20),
        /// A slow CDN gets its visitors back once its lag has stayed within half of the margin for this long.
        hold_ms: u64 = millis(..).default("2m"),
        /// Each healthy CDN gets at least this share, which keeps its cache warm.
        standby_percent: u32 = number(0..=10).default(2),
        /// The service delivers about this much in a month, through all CDNs. `commitment_gb` requires it.
        monthly_gb: Option<u64> = number(1..).optional(),
        /// This mesh takes visitors until it reaches this load, and other CDNs get the rest. The limit does
        /// not apply if none of them is healthy.
        load_max_percent: u32 = number(1..=1_000).default(80),
        /// In this share of the page views that `rum` samples, the browser measures the speed of each CDN.
        probe_percent: u32 = percent().default(10),
        /// Players reload a content-steering manifest after this time.
        ttl_s: u32 = seconds(1..).default("20s"),
    }
    then Self::check;

    /// There are two to eight CDNs. The one without a `cname` is this mesh.
    #[derive(Debug)]
    struct CdnKeys {
        cdn: CdnSettings = flatten(),
        /// The CDN gets [this percentage of the visitors](multi-cdn.md#a-trial) while it is healthy, whatever its speed. If all
        /// CDNs have a weight, they share the visitors in that proportion.
        weight: Option<u64> = number(0..=1_000).optional().since(2),
    }

    /// One CDN. A [weight](Self::weight) is held as a commitment beyond which the price is infinite.
    #[derive(Clone, Debug, PartialEq)]
    pub struct CdnSettings {
        /// The CDN has this name, which is also its pathway id in HLS and its service location in DASH.
        name: String = name().required(),
        /// DNS answers with a CNAME to this name.
        cname: Option<String> = dns_name().optional(),
        /// This URL always leads to the service at this CDN, such as `"https://a.example.org"`. Health checks
        /// and browsers' measurements request `health.path` there. Only the entry for this mesh may omit the
        /// key.
        url: Option<String> = text().try_map(base_url).optional(),
        /// A gigabyte beyond the commitment costs this much, in any currency.
        price_per_gb: f64 = decimal(0.0, 1e6).default(0),
        /// You pay for this many gigabytes each month, whether you use them or not.
        commitment_gb: u64 = number(..).default(0),
    }
}

impl Settings {
    pub fn probes(&self) -> Probes {
        let url = |cdn: &CdnSettings| {
            Some((cdn.name.clone(), format!("{}{}", cdn.url.as_ref()?, self.health.path)))
        };
        Probes { percent: self.probe_percent, urls: self.cdns.iter().filter_map(url).collect() }
    }

    fn check(&mut self, section: &Section<'_>) {
        section.at_most("cdns", CDNS_MAX);
        section.unique("cdns", "name", self.cdns.iter().map(|cdn| &cdn.name));
        let own = self.cdns.iter().filter(|cdn| cdn.is_own()).count();
        let message =
            "steering needs one CDN without a `cname`, which is this mesh, and at least one with it";
        section.ensure(own == 1 && self.cdns.len() > 1, "cdns", message);
        for (cdn, at) in self.cdns.iter().zip(section.at("cdns").items()) {
            at.needs("cname", "url", "`url` is missing: the health check of this CDN needs it");
            let is_loop = cdn.cname.as_ref().is_some_and(|cname| self.names.contains(cname));
            at.ensure(!is_loop, "cname", "the name is steered itself");
            let message = "`monthly_gb` is missing: a commitment counts as its share of that";
            at.ensure(
                cdn.commitment_gb == 0 || cdn.weight().is_some() || self.monthly_gb.is_some(),
                "commitment_gb",
                message,
            );
        }
        let weights: u64 = self.cdns.iter().filter_map(CdnSettings::weight).sum();
        if self.cdns.iter().any(|cdn| cdn.weight().is_none()) {
            let message = format!("the weights add up to {weights} %: lower them, or give each CDN one");
            section.ensure(weights <= 100, "cdns", message);
        } else {
            section.ensure(
                weights > 0 || self.cdns.is_empty(),
                "cdns",
                "at least one weight must be above 0",
            );
        }
        let is_path = self.health.path.parse::<http::uri::PathAndQuery>().is_ok();
        section.ensure(is_path, "health.path", "this cannot be the target of a request");
    }
}

impl CdnKeys {
    fn build(self, section: &Section<'_>) -> Option<CdnSettings> {
        let Some(weight) = self.weight else { return Some(self.cdn) };
        section.ensure(
            self.cdn.commitment_gb == 0,
            "weight",
            "`commitment_gb` sets a share too: remove one of them",
        );
        Some(CdnSettings { price_per_gb: f64::INFINITY, commitment_gb: weight, ..self.cdn })
    }
}

impl CdnSettings {
    pub fn weight(&self) -> Option<u64> {
        self.price_per_gb.is_infinite().then_some(self.commitment_gb)
    }

    pub fn is_own(&self) -> bool {
        self.cname.is_none()
    }
}

/// In lower case, without the last dot.
fn dns_name() -> Format<String> {
    Format::new("a DNS name, such as \"www.example.org\"", |text| {
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_name = formats::is_dns_name(name) && name.split('.').all(|label| label.len() < 64);
        is_name.then(|| name.to_ascii_lowercase())
    })
}

fn base_url(url: String) -> Result<String, String> {
    let parsed = OriginSettings::at(&url).ok().filter(|origin| origin.url.starts_with("http"));
    parsed
        .map(|origin| origin.url)
        .ok_or(format!("found {url:?}, but this is an `https://` or `http://` URL without a query"))
}
