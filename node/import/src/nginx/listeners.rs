//! Which server answers for which host and scheme.
//!
//! nginx chooses by listener first. A node has the same services at all its listeners, so it takes over one of nginx's for HTTP
//! and one for HTTPS. Servers at others may be internal, and are left out.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::IpAddr,
};

use anyhow::{Context, Result, bail, ensure};
use starling_proto::settings::formats::is_dns_name;

use super::{syntax::Directive, values::Test};

const LOOPBACK: &str = "127.0.0.0/8 ::1";
const PRIVATE: &str =
    "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 169.254.0.0/16 fc00::/7 fe80::/10";

/// Who can connect to an address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    Everybody,
    Network,
    Machine,
}

/// All public addresses with one port count as one.
#[derive(Clone, PartialEq, Eq)]
struct Address {
    reach: Reach,
    host: String,
    port: u16,
}

#[derive(Clone)]
pub(super) struct Listener<'a> {
    address: Address,
    is_tls: bool,
    /// Each has its position among all servers.
    servers: Vec<(usize, &'a Directive)>,
    default: Option<usize>,
    /// The servers by their exact names, and by those that begin with `*`.
    names: HashMap<String, usize>,
}

pub(super) struct Listeners<'a> {
    pub servers: Vec<&'a Directive>,
    /// The listeners that the node takes over, and the URLs of the old nginx, for HTTP and HTTPS.
    pub taken: [Option<Listener<'a>>; 2],
    pub fallbacks: [Option<String>; 2],
    /// Who could connect to them, unless the operator has named them.
    pub reach: Reach,
    /// The file holds all servers, so no other one can be the default.
    is_whole: bool,
}

/// The servers that may answer for a host, in order. Each but the last has the name that must match.
pub(super) type Choice<'a> = Vec<(usize, Option<&'a str>)>;

impl<'a> Listeners<'a> {
    pub fn of(http: &'a Directive, fallback: &[String], listen: &[String]) -> Result<Self> {
        let servers: Vec<_> = http.all("server").collect();
        let all = listeners(&servers)?;
        let mut fallbacks = [None, None];
        let mut targets = Vec::new();
        for url in fallback {
            let (is_tls, address) = parse_fallback(url).with_context(|| format!("--fallback {url}"))?;
            let former = fallbacks[usize::from(is_tls)].replace(url.trim_end_matches('/').to_owned());
            ensure!(former.is_none(), "--fallback takes one http:// URL and one https:// URL");
            targets.push((url, is_tls, address));
        }
        let mut named = Vec::new();
        for text in listen {
            let address = Address::parse(text)?;
            named.push(
                all.iter()
                    .find(|one| one.address == address)
                    .with_context(|| format!("no server listens at {text}"))?,
            );
        }
        let reach = all.iter().map(|one| one.address.reach).min().unwrap_or(Reach::Everybody);
        let widest: Vec<_> = all.iter().filter(|one| one.address.reach == reach).collect();
        let is_usual = |one: &&Listener<'_>| one.address.port == if one.is_tls { 443 } else { 80 };
        let taken = [false, true].map(|is_tls| {
            let candidates = if named.is_empty() { &widest } else { &named };
            let is_wanted = |one: &&Listener<'_>| {
                one.is_tls == is_tls && (!named.is_empty() || is_usual(one) || !widest.iter().any(is_usual))
            };
            let is_target = |one: &Listener<'_>| targets.iter().any(|(.., address)| *address == one.address);
            candidates
                .iter()
                .copied()
                .filter(is_wanted)
                .min_by_key(|one| (!is_target(one), Reverse(one.servers.len())))
                .cloned()
        });
        ensure!(
            named.len() <= taken.iter().flatten().count(),
            "--listen takes one address for HTTP and one for HTTPS"
        );
        for (url, is_tls, address) in targets {
            // nginx prefers a listener with the very address to one for all addresses.
            let found =
                |reach| all.iter().find(|one| one.address.port == address.port && one.address.reach == reach);
            let reached = all.iter().find(|one| one.address == address).or(found(Reach::Everybody));
            let is_same = |one: &Listener<'_>| {
                taken[usize::from(is_tls)].as_ref().is_some_and(|taken| taken.has_servers_of(one))
            };
            if let Some(other) = reached.filter(|one| !is_same(one)) {
                bail!(
                    "--fallback {url} leads to the server at {}, and must lead to just the imported servers of its scheme",
                    other.servers[0].1.place()
                );
            }
        }
        Ok(Self {
            servers,
            taken,
            fallbacks,
            reach: if named.is_empty() { reach } else { Reach::Everybody },
            is_whole: http.is("http"),
        })
    }

    pub fn has_fallback(&self) -> bool {
        self.fallbacks.iter().any(Option::is_some)
    }

    /// The scheme and port of each fallback that visitors would not reach by a URL without a port.
    pub fn unusual_fallbacks(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let parsed = self.fallbacks.iter().flatten().filter_map(|url| parse_fallback(url).ok());
        let all = parsed.map(|(is_tls, address)| (if is_tls { "https" } else { "http" }, address.port));
        all.filter(|listener| !matches!(listener, ("http", 80) | ("https", 443)))
    }

    /// The clients that could not connect to nginx.
    pub fn outsiders(&self) -> Test {
        match self.reach {
            Reach::Everybody => Test::Is(false),
            Reach::Network => Test::of(format!("not ip.src in {{{LOOPBACK} {PRIVATE}}}")),
            Reach::Machine => Test::of(format!("not ip.src in {{{LOOPBACK}}}")),
        }
    }

    /// The hosts that have the same servers for HTTP and for HTTPS.
    pub fn sites(&self) -> BTreeMap<[Choice<'a>; 2], Vec<String>> {
        let taken = || self.taken.iter().flatten();
        // One file of several may have the default server only if it says so, or has no name that anybody would use.
        let has_default = |one: &Listener<'_>| {
            self.is_whole
                || one.default.is_some()
                || !one.patterns().is_empty()
                || names(one.servers[0].1).all(|name| !name.contains('.'))
        };
        let mut hosts: Vec<_> = taken()
            .flat_map(|one| one.names.keys().cloned())
            .chain(taken().any(has_default).then(|| "*".to_owned()))
            .collect();
        hosts.sort();
        hosts.dedup();
        let mut sites = BTreeMap::<_, Vec<_>>::new();
        let patterns = self.taken.each_ref().map(|one| one.as_ref().map(Listener::patterns));
        for host in hosts {
            let choice = |at: usize| {
                let one = self.taken[at].as_ref()?;
                let default = (one.default.unwrap_or(one.servers[0].0), None);
                Some(one.named(&host).map_or_else(
                    || patterns[at].iter().flatten().copied().chain([default]).collect(),
                    |server| vec![(server, None)],
                ))
            };
            sites.entry([0, 1].map(|at| choice(at).unwrap_or_default())).or_default().push(host);
        }
        sites
    }
}

impl<'a> Listener<'a> {
    fn has(&self, server: usize) -> bool {
        self.servers.binary_search_by_key(&server, |(at, _)| *at).is_ok()
    }

    fn has_servers_of(&self, other: &Self) -> bool {
        let key = |one: &Self| {
            (
                one.is_tls,
                one.default.unwrap_or(one.servers[0].0),
                one.servers.iter().map(|(at, _)| *at).collect::<Vec<_>>(),
            )
        };
        key(self) == key(other)
    }

    /// The server with this name, or with the longest wildcard for it.
    fn named(&self, host: &str) -> Option<usize> {
        let wildcards = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
        [host.to_owned()].into_iter().chain(wildcards).find_map(|name| self.names.get(&name).copied())
    }

    /// The names that end with `*`, from the longest, and then the patterns in their order.
    fn patterns(&self) -> Choice<'a> {
        let all = self.servers.iter().flat_map(|(at, server)| names(server).map(|name| (*at, name)));
        let mut all: Vec<_> = all.filter(|(_, name)| name.starts_with('~') || name.ends_with(".*")).collect();
        all.sort_by_key(|(_, name)| Reverse(if name.starts_with('~') { 0 } else { name.len() }));
        all.into_iter().map(|(at, name)| (at, Some(name))).collect()
    }
}

impl Address {
    fn parse(text: &str) -> Result<Self> {
        let (host, port) = match text.rsplit_once(':') {
            _ if text.starts_with("unix:") => (text, "0"),
            _ if text.bytes().all(|byte| byte.is_ascii_digit()) => ("*", text),
            Some((host, port)) if !port.ends_with(']') => (host, port),
            _ => (text, "80"),
        };
        let host = if host == "localhost" { "127.0.0.1" } else { host.trim_matches(['[', ']']) };
        let is_in = |networks: &str| {
            let address = host.parse::<IpAddr>();
            networks.split(' ').any(|network| {
                network == host
                    || network
                        .parse::<ipnet::IpNet>()
                        .is_ok_and(|network| address.as_ref().is_ok_and(|address| network.contains(address)))
            })
        };
        let reach = match host.parse::<IpAddr>() {
            _ if host.starts_with("unix:") || is_in(LOOPBACK) => Reach::Machine,
            // A name may stand for any address.
            Err(_) if host != "*" => Reach::Network,
            _ if is_in(PRIVATE) => Reach::Network,
            _ => Reach::Everybody,
        };
        let port = port
            .parse()
            .with_context(|| format!("`{text}` has no port; is this a template that is not filled in?"))?;
        Ok(Self { reach, host: if reach == Reach::Everybody { "*" } else { host }.to_owned(), port })
    }
}

pub(super) fn is_local(url: &str) -> bool {
    parse_fallback(url).is_ok_and(|(_, address)| address.reach == Reach::Machine)
}

fn listeners<'a>(servers: &[&'a Directive]) -> Result<Vec<Listener<'a>>> {
    let mut all = Vec::<Listener<'a>>::new();
    for (at, server) in servers.iter().copied().enumerate() {
        let lines: Vec<_> = server.all("listen").map(Some).collect();
        for line in if lines.is_empty() { vec![None] } else { lines } {
            let address = Address::parse(line.map_or("80", |line| line.argument(0)))
                .with_context(|| line.unwrap_or(server).place())?;
            let known = all.iter().position(|one| one.address == address).unwrap_or_else(|| {
                all.push(Listener {
                    address,
                    is_tls: false,
                    servers: Vec::new(),
                    default: None,
                    names: HashMap::new(),
                });
                all.len() - 1
            });
            let listener = &mut all[known];
            let has = |word| line.is_some_and(|line| line.has(word));
            listener.is_tls |= has("ssl")
                || has("quic")
                || listener.address.port == 443
                || server.one("ssl").is_some_and(|one| one.has("on"));
            listener.default = listener.default.or((has("default_server") || has("default")).then_some(at));
            if !listener.has(at) {
                listener.servers.push((at, server));
            }
            for name in names(server).map(str::to_ascii_lowercase) {
                let hosts = name
                    .strip_prefix('.')
                    .map_or(vec![name.clone()], |domain| vec![domain.to_owned(), format!("*{name}")]);
                // nginx ignores all of a name of which an earlier server has a part.
                if hosts.iter().any(|host| listener.names.contains_key(host)) {
                    continue;
                }
                for host in
                    hosts.into_iter().filter(|host| host != "_" && is_dns_name(host.trim_start_matches("*.")))
                {
                    listener.names.insert(host, at);
                }
            }
        }
    }
    Ok(all)
}

/// Whether it has TLS, and its address.
fn parse_fallback(url: &str) -> Result<(bool, Address)> {
    let parsed: http::Uri = url.parse()?;
    let (Some(scheme @ ("http" | "https")), Some(host), "/", None) =
        (parsed.scheme_str(), parsed.host(), parsed.path(), parsed.query())
    else {
        bail!("write http://HOST:PORT or https://HOST:PORT, without a path");
    };
    let port = parsed.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    Ok((scheme == "https", Address::parse(&format!("{host}:{port}"))?))
}

fn names(server: &Directive) -> impl Iterator<Item = &str> {
    server.all("server_name").flat_map(|line| &line.arguments).map(String::as_str)
}
