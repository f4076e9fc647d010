//! Generated configurations, with nginx as the judge. `STARLING_SEEDS=A..B` chooses them, and a failure prints its configuration.
//!
//! Each is imported alone, half of them with a fallback and a quarter with a bucket. One nginx and one node then serve a batch of
//! them: nginx has each at an address of its own, and the node under a domain of its own.
//! A difference counts unless the import has reported it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    ops::Range,
    sync::{Arc, Mutex},
};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use starling_tests::{RawConn, TestCa};
use tokio::net::TcpSocket;
use tokio_rustls::TlsConnector;

use super::{
    generator::{Generator, Visit},
    *,
};

const BATCH: u64 = 25;
const PAIRS_OF_VISITS: usize = 12;
const VISITORS: [&str; 2] = ["127.0.0.2", "127.0.0.3"];

struct Bench {
    /// What the origins have got. A response names its position in `x-fetch`.
    fetches: Arc<Mutex<Vec<(usize, Received)>>>,
    origins: [TestOrigin; 2],
    ca: TestCa,
    tls: TlsConnector,
    /// nginx has these for HTTP, for HTTPS and for an internal site.
    ports: [u16; 3],
}

struct Site {
    seed: u64,
    text: String,
    generator: Generator,
    report: String,
    services: String,
}

/// What a visitor has got, and what the origin got for it.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    status: u16,
    lines: Vec<String>,
    control: Vec<String>,
    /// An origin has made the response, and did so for this request.
    is_fetched: bool,
    is_fresh: bool,
    /// nginx has sent two hosts, or a target with a space or without a first slash.
    is_malformed: bool,
}

#[derive(Default)]
struct Results {
    counts: BTreeMap<&'static str, usize>,
    differences: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_configurations_differ_only_as_reported() {
    compare(0..25).await;
}

/// Its `sub_filter` is translated for a proxied location, and unsupported for one with files.
#[tokio::test(flavor = "multi_thread")]
async fn a_directive_that_is_unsupported_in_one_location_names_its_difference_in_another() {
    compare(972..973).await;
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    async fn two_thousand_configurations_differ_only_as_reported() {
        super::compare(0..2_000).await;
    }
}

async fn compare(seeds: Range<u64>) {
    require("nginx");
    let chosen = std::env::var("STARLING_SEEDS").ok().map(|text| {
        let (first, end) = text.split_once("..").expect("the seeds are A..B");
        first.parse().expect("it is a number")..end.parse().expect("it is a number")
    });
    let (seeds, mut results) = (chosen.unwrap_or(seeds), Results::default());
    for batch in seeds.start / BATCH..seeds.end.div_ceil(BATCH) {
        let own = seeds.start.max(batch * BATCH)..seeds.end.min((batch + 1) * BATCH);
        Bench::start().await.run(batch, own, &mut results).await;
    }
    let Results { counts, differences } = results;
    println!("{counts:?}");
    assert!(
        differences.is_empty(),
        "{} configurations differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
    // An import that closes everything has no difference either.
    assert!(counts["the same"] * 10 > counts.values().sum::<usize>() * 6, "{counts:?}");
}

impl Bench {
    async fn start() -> Self {
        let fetches = Arc::new(Mutex::new(Vec::new()));
        let origin = |number| {
            let fetches = Arc::clone(&fetches);
            TestOrigin::start(move |request: &Received| {
                let mut fetches = fetches.lock().unwrap();
                fetches.push((number, request.clone()));
                reply(request, fetches.len() - 1)
            })
        };
        let (origins, ca) = ([origin(0).await, origin(1).await], TestCa::new());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
        let config =
            rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Self { fetches, origins, ca, tls: Arc::new(config).into(), ports: [(); 3].map(|()| free_port()) }
    }

    async fn run(&self, batch: u64, seeds: Range<u64>, results: &mut Results) {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let files = self.ca.issue(dir, "issued", &["nginx.test"]);
        fs::rename(files.cert, dir.join("site.pem"))
            .and(fs::rename(files.key, dir.join("site.key")))
            .unwrap();
        fs::write(dir.join("users"), "ann:{PLAIN}secret\n").unwrap();
        for file in ["index.html", "index.php", "a/file.txt", "admin/index.html", "inner/x"] {
            let path = dir.join("files").join(file);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, file)).unwrap();
        }
        let (shared, mut sites) = (Generator::new(!batch).shared(), Vec::new());
        for seed in seeds {
            sites.push(self.import(dir, &shared, seed).await);
        }
        let listeners = |site: &Site| self.ports.map(|port| format!("{}:{port}", address_of(site.seed)));
        let all: String = sites.iter().map(|site| listening(&site.text, listeners(site))).collect();
        let ready = SocketAddr::from(([127, 0, 0, 1], self.ports[2]));
        fs::write(
            dir.join("site.conf"),
            format!("{shared}{all} variables_hash_max_size 8192; server {{ listen {ready}; }}"),
        )
        .unwrap();
        let services: String = sites.iter().map(|site| &*site.services).collect();
        let node = Node::builder().toml(format!("[node]\ntrusted_proxies = [\"127.0.0.1\"]\n{services}"));
        let (node, _nginx) = tokio::join!(node.start(), nginx(dir, ready));
        for site in &mut sites {
            self.visit(site, &node, results).await;
        }
    }

    async fn import(&self, dir: &Path, shared: &str, seed: u64) -> Site {
        let mut generator = Generator::new(seed);
        let [a, b] = self.origins.each_ref().map(|origin| origin.address().to_string());
        let text =
            generator.configuration().replace("%N", &seed.to_string()).replace("%A", &a).replace("%B", &b);
        let text = text.replace("%FILES", &dir.join("files").display().to_string());
        let file = dir.join("imported.conf").display().to_string();
        let written = listening(&text, ["80", "443", "127.0.0.1:8081"].map(str::to_owned));
        fs::write(&file, format!("http {{ {shared}{written} }}")).unwrap();
        let urls = [("http", 0), ("https", 1)]
            .map(|(scheme, at)| format!("--fallback={scheme}://{}:{}", address_of(seed), self.ports[at]));
        let options = match seed % 4 {
            0 => vec!["--bucket"],
            2 => Vec::new(),
            _ => urls.iter().map(String::as_str).collect(),
        };
        let Output { code, stdout, stderr } =
            starling(&["import", "nginx", &file].into_iter().chain(options).collect::<Vec<_>>()).await;
        assert_eq!(code, Some(stderr.contains("  503 for").into()), "seed {seed}:\n{text}\n{stderr}");
        assert!(
            !stderr.contains("  503 for its rules"),
            "seed {seed} gives invalid rules:\n{text}\n{stderr}"
        );
        // The node has one service for all other hosts, and one with each name.
        let own = format!("\"*.s{seed}.test\"");
        let hosts = |line: &str| match line.strip_prefix("hosts = ") {
            Some(hosts) => {
                let is_free = |host: &str| {
                    !stdout.lines().any(|line| line.starts_with("hosts = ") && line.contains(host))
                };
                let others =
                    [own.clone(), format!("\"s{seed}.test\"")].into_iter().filter(|host| is_free(host));
                let others: Vec<_> = others.chain([format!("\"other{seed}.test\"")]).collect();
                format!(
                    "hosts = {}\n",
                    hosts.replace("\"*\"", &others.join(", ")).replace("localhost", &format!("local{seed}"))
                )
            }
            None => {
                ["name = \"", "redirect_list = \""]
                    .iter()
                    .fold(line.to_owned(), |line, key| line.replace(key, &format!("{key}{seed}x")))
                    + "\n"
            }
        };
        Site { seed, text, generator, services: stdout.lines().map(hosts).collect(), report: stderr }
    }

    async fn visit(&self, site: &mut Site, node: &Node, results: &mut Results) {
        let mut connections = HashMap::new();
        for _ in 0..PAIRS_OF_VISITS {
            for (mut visit, visitor) in site.generator.visits(site.seed).into_iter().zip(VISITORS) {
                // An origin redirects only to a location that is meant for it.
                if visit.fields[0].1 == "download"
                    && site.text.matches("^~ /inner/").count() < site.text.matches("location @named").count()
                {
                    visit.fields[0].1 = "plain".to_owned();
                }
                // Only nginx needs a listener for the scheme.
                visit.is_tls = (visit.is_tls && site.text.contains("%HTTPS"))
                    || !site.text.replace("%HTTPS", "").contains("%HTTP");
                let request = visit
                    .fields
                    .iter()
                    .fold(Request::new(&visit.method, &visit.target), |request, (name, value)| {
                        request.header(name, value)
                    });
                let request = request.host(&visit.host).body(vec![b'x'; visit.body_bytes]);
                let before = self.fetches.lock().unwrap().len();
                let response =
                    self.ask_nginx(&mut connections, (site.seed, visitor, visit.is_tls), &request).await;
                let wanted = response.map_or(Seen { status: 444, ..Seen::default() }, |response| {
                    self.seen(&response, before, &visit, None)
                });
                let before = self.fetches.lock().unwrap().len();
                let scheme = if visit.is_tls { "https" } else { "http" };
                let response = node
                    .send(request.header("x-forwarded-for", visitor).header("x-forwarded-proto", scheme))
                    .await;
                let is_passed = site.report.contains("nginx sees the node's address");
                let found = self.seen(&response, before, &visit, is_passed.then_some(visitor));
                let Some(result) = judge(site, &visit, &wanted, &found, &response) else {
                    let only = |one: &Seen, other: &Seen| {
                        let lines: Vec<_> =
                            one.lines.iter().filter(|line| !other.lines.contains(line)).collect();
                        format!("{} {lines:?} {:?} fresh: {}", one.status, one.control, one.is_fresh)
                    };
                    let (theirs, ours, status) =
                        (only(&wanted, &found), only(&found, &wanted), response.cache_status());
                    results.differences.push(format!(
                        "seed {}: {visitor} {visit:?}\n  nginx {theirs}\n  Starling {ours} {status}{}",
                        site.seed, site.text
                    ));
                    return;
                };
                *results.counts.entry(result).or_default() += 1;
            }
        }
    }

    async fn ask_nginx(
        &self,
        connections: &mut HashMap<(&'static str, bool), RawConn>,
        (seed, visitor, is_tls): (u64, &'static str, bool),
        request: &Request,
    ) -> io::Result<Response> {
        let mut connection = match connections.remove(&(visitor, is_tls)) {
            Some(connection) => connection,
            None => {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind(format!("{visitor}:0").parse().unwrap()).and(socket.set_nodelay(true)).unwrap();
                let address = format!("{}:{}", address_of(seed), self.ports[usize::from(is_tls)]);
                let stream = socket.connect(address.parse().unwrap()).await.expect("nginx listens");
                match is_tls {
                    true => RawConn::over(
                        self.tls.connect("nginx.test".try_into().unwrap(), stream).await.unwrap(),
                        "",
                    ),
                    false => RawConn::over(stream, ""),
                }
            }
        };
        let response = connection.send(request).await?;
        if response.header("connection") != Some("close") {
            connections.insert((visitor, is_tls), connection);
        }
        Ok(response)
    }

    /// Leaves out what the report says differs for every site. nginx may have taken the node for the `visitor`.
    fn seen(&self, response: &Response, before: usize, visit: &Visit, visitor: Option<&str>) -> Seen {
        let fetch = response.header("x-fetch").map(|at| at.parse::<usize>().unwrap());
        let own = format!("{}://{}", if visit.is_tls { "https" } else { "http" }, visit.host);
        let plain = |text: &str| {
            let text =
                text.replace(&self.ports[0].to_string(), "80").replace(&self.ports[1].to_string(), "443");
            let text = self.origins.iter().enumerate().fold(text, |text, (at, origin)| {
                text.replace(&origin.address().to_string(), &format!("origin{at}"))
            });
            let text = visitor.map_or(text.clone(), |visitor| text.replace("127.0.0.1", visitor));
            ["%20", "%2F", "%3B", "%3F", "%26", "%3D", "%61"]
                .iter()
                .zip(" /;?&=a".chars())
                .fold(text, |text, (escape, plain)| text.replace(escape, &plain.to_string()))
        };
        let path = |text: &str| {
            text.replace("//", "/").replace("//", "/").replace("/c/..", "").trim_end_matches('?').to_owned()
        };
        let location = |text: &str| {
            let text = text.replace(".test:80", ".test").replace(".test:443", ".test");
            let starts = [
                &*own,
                "http://origin0",
                "http://origin1",
                "http://app.internal",
                &format!("http://{}", visit.host),
            ];
            let named = text
                .strip_prefix("http://pool")
                .map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
            path(named.or(starts.iter().find_map(|start| text.strip_prefix(start))).unwrap_or(&text))
        };
        let is_page = fetch.is_none() && (response.status >= 300 || response.body.is_empty());
        let (mut lines, mut is_malformed) = (Vec::new(), false);
        for (name, value) in &response.headers {
            let is_left_out = ["cache-control", "vary", "x-fetch", "x-cache", "accept-ranges"]
                .contains(&&**name)
                || OWN.split(' ').any(|own| own == name)
                || (is_page && ["content-type", "retry-after"].contains(&&**name));
            lines.extend((!is_left_out && response.status != 413).then(|| match &**name {
                "location" => format!("location: {}", location(&plain(value))),
                _ => format!("{name}: {}", plain(value)),
            }));
        }
        lines.extend((!is_page).then(|| plain(&response.text())));
        if let Some((origin, request)) = fetch.map(|at| self.fetches.lock().unwrap()[at].clone()) {
            let line = request.raw_head.split(|byte| *byte == b'\r').next().unwrap_or_default();
            is_malformed = line.split(|byte| *byte == b' ').count() != 3
                || !request.target.starts_with('/')
                || request.joined("host").contains(',');
            let method = request.method.replace("HEAD", "GET");
            lines.push(format!(
                "origin {origin} {method} {} with {} bytes",
                path(&plain(&request.target)),
                request.body.len()
            ));
            let fields = request.headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
            lines.extend(
                fields
                    .filter(|(name, _)| !OWN.split(' ').any(|own| own == name))
                    .map(|(name, value)| format!("origin {name}: {}", plain(value))),
            );
        }
        lines.sort();
        let control = response
            .joined("cache-control")
            .split(',')
            .map(|word| word.trim().to_owned())
            .filter(|word| !word.is_empty())
            .collect();
        Seen {
            status: response.status,
            lines,
            control,
            is_malformed,
            is_fetched: fetch.is_some(),
            is_fresh: fetch.is_some_and(|at| at >= before),
        }
    }
}

/// `None` for a difference that is not reported. Whatever is reported, Starling must not serve or share more than nginx.
fn judge(
    site: &Site,
    visit: &Visit,
    wanted: &Seen,
    found: &Seen,
    response: &Response,
) -> Option<&'static str> {
    let (says, has) = (
        |text| site.report.contains(text),
        |seen: &Seen, word: &str| seen.control.iter().any(|known| known == word),
    );
    let is_stricter = |word: &String| ["private", "no-store"].contains(&&**word) || has(wanted, word);
    let is_kept = |word: &String| has(found, word) || (word == "public" && has(found, "private"));
    let has_control = has(found, "no-store")
        || (found.control.iter().all(is_stricter) && wanted.control.iter().all(is_kept));
    let is_refusal = !found.is_fetched && found.status >= 400;
    let is_odd = ["//", "..", "%2F", ";"].iter().any(|mark| visit.target.contains(mark));
    let is_by_rule = response.cache_status().contains("detail=rule");
    let is_cached = |seen: &Seen| seen.is_fetched && !seen.is_fresh;
    let is_through_nginx = says("nginx sees the node's address")
        && response.header("server").is_some_and(|name| name.starts_with("nginx"));
    let is_same_with = |old: &str, new: &str| {
        let lines = |seen: &Seen| BTreeSet::from_iter(seen.lines.iter().map(|line| line.replace(old, new)));
        has_control && wanted.status == found.status && lines(wanted) == lines(found)
    };
    let is_of_proxy =
        |(name, client): &(&str, String)| *name == "x-client" && is_same_with(client, VISITORS[0]);
    Some(match found.status {
        _ if response.is_hit() && found.is_fetched && !is_cached(wanted) => return None,
        _ if (wanted.status, &wanted.lines) == (found.status, &found.lines) && has_control => "the same",
        _ if wanted.is_malformed => "malformed by nginx",
        _ if is_through_nginx && visit.target.contains("//") && is_same_with("//", "/") => "merged slashes",
        _ if says("into node.trusted_proxies") && visit.fields.iter().any(is_of_proxy) => "a proxy's address",
        _ if says("Last-Modified stays")
            && has_control
            && wanted.status == found.status
            && found.lines.iter().filter(|line| !line.starts_with("last-modified")).eq(&wanted.lines) =>
        {
            "Last-Modified"
        }
        401 if is_refusal && wanted.status == 401 && (says("  nginx serves") || says("  503 for")) => {
            "without add_header"
        }
        _ if says("under its own name too")
            && has_control
            && wanted.status == found.status
            && found.lines.iter().filter(|line| !line.starts_with("origin x-user")).eq(&wanted.lines) =>
        {
            "a copied field"
        }
        403 if is_by_rule && says("not the error_page") => "without its error page",
        _ if is_cached(wanted) && (found.is_fetched || found.status == wanted.status) => "stored by nginx",
        _ if is_cached(found) && is_through_nginx && wanted.is_fetched => "stored by nginx",
        503 if is_by_rule && says("  503 for") => "closed",
        403 if is_by_rule
            && (says("  403 for")
                || (says("trusted_proxies") && visit.fields.iter().any(|(name, _)| *name == "x-client"))) =>
        {
            "refused by address"
        }
        300..
            if !found.is_fetched
                && is_through_nginx
                && site.report.contains("127.0.0.")
                && reads_address(site) =>
        {
            "refused for the node's address"
        }
        404 | 405 if is_refusal && !is_by_rule && says("starling push") => "in the bucket",
        404 if is_refusal && says("without a root") && wanted.status >= 400 => "without a root",
        502 if is_refusal && visit.fields[0].1 == "download" => "X-Accel-Redirect",
        502 if is_refusal && wanted.status == 444 && says("nginx serves") => "closed by nginx",
        _ if is_refusal && wanted.status == 444 && says("status 444") => "444",
        500 if is_refusal && says("a fourth time") => "rewritten too often",
        _ if is_refusal && is_odd => "an ambiguous path",
        _ if is_odd
            && has(found, "no-store")
            && (is_by_rule || response.cache_status().contains("detail=redirect")) =>
        {
            "an answer for another reading"
        }
        _ if is_refusal
            && wanted.status >= 400
            && !wanted.is_fetched
            && (found.status == 413 || says("error_page") || says("refusals lack")) =>
        {
            "another refusal"
        }
        _ if says("no file is tried")
            && (wanted.status == 405 || wanted.lines.iter().any(|line| line.starts_with("etag"))) =>
        {
            "a file of the origin"
        }
        _ => return None,
    })
}

fn reads_address(site: &Site) -> bool {
    let servers = site.text.split_once("server {\n").unwrap_or_default().1;
    site.report.contains(": deny ")
        || ["$area", "$realm", "$remote_addr", "$kind", "$chained", "$proxy_add"]
            .iter()
            .any(|name| servers.contains(name))
}

fn reply(request: &Received, number: usize) -> Reply {
    let page = |status| {
        Reply::new(status)
            .header("x-fetch", &number.to_string())
            .header("content-type", "text/html")
            .body("a page")
    };
    match request.header("accept-language").unwrap_or_default() {
        _ if request.path() == "/auth" && request.joined("cookie").contains("ann") => {
            page(200).header("x-user", "ann")
        }
        _ if request.path() == "/auth" => Reply::new(401),
        "fresh" => page(200).header("cache-control", "max-age=600").header("x-user", "any"),
        "stale" => page(200).header("cache-control", "max-age=0"),
        "accel" => page(200).header("x-accel-expires", "0"),
        "dated" => page(200).header("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT"),
        "cookie" => {
            page(200).header("cache-control", "public, max-age=600").header("set-cookie", "a=1; Path=/")
        }
        "private" => page(200).header("cache-control", "private, max-age=600"),
        "targeted" => page(200).header("cache-control", "private").header("cdn-cache-control", "max-age=600"),
        "missing" => page(404),
        "moved" => page(302).header("location", &format!("http://{}/v2/login", request.joined("host"))),
        "download" if !request.path().starts_with("/inner") => {
            page(200).header("x-accel-redirect", "/inner/x")
        }
        _ => page(200),
    }
}

fn address_of(seed: u64) -> String {
    format!("127.0.1.{}", seed % BATCH + 1)
}

fn listening(text: &str, [http, https, inner]: [String; 3]) -> String {
    text.replace("%HTTPS", &https).replace("%HTTP", &http).replace("%INNER", &inner)
}
