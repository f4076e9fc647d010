//! No spelling of a path shares a personal page, whichever way the origin reads it.

use starling_tests::{Mesh, Received, Reply, Request, TestOrigin};

/// The same intent as rules of the service, and as routes. Each is a service with its own hosts.
const RULES: [(&str, &str); 2] = [
    (
        "rules",
        "bypass = [{ path_prefix = '/cart' }]\n\
         policy.ttl_override = [{ path_prefix = '/static/', ttl_ms = '1h' }]",
    ),
    (
        "routes",
        "routes = [{ path_prefix = '/static/', ttl_ms = '1h' }, { path_prefix = '/cart', bypass = true }]",
    ),
];

/// Kinds of origin, by the first label of the host.
pub const ORIGINS: [&str; 6] = ["literal", "nginx", "tomcat", "iis", "whatwg", "chained"];

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_of_a_path_shares_a_personal_page() {
    let origin = TestOrigin::start(page).await;
    let services = RULES.map(|(name, rules)| {
        let url = origin.url();
        format!("[[services]]\nname = '{name}'\nhosts = ['*.{name}.test']\norigins = ['{url}']\n{rules}\n")
    });
    let mesh = Mesh::builder().pop("eu", "lon", 2).toml(&services.concat()).patient().start().await;
    let nodes: Vec<_> = mesh.running().collect();
    let (spellings, mut tried) = (spellings(), 0);
    for (service, _) in RULES {
        for kind in ORIGINS {
            let host = format!("{kind}.{service}.test");
            let get = async |node: usize, target: &str, cookie: &str| {
                let request = Request::get(target).host(&host).header("cookie", cookie);
                nodes[node].send(request).await.expect_status(200).text()
            };
            let personal = spellings.iter().filter(|target| is_personal(&read(kind, target)));
            for target in personal.step_by(if starling_tests::long_mode() { 1 } else { 11 }) {
                get(0, target, "victim").await;
                assert_eq!(get(1, target, "other").await, "page of other", "{host}{target}");
                tried += 1;
            }
            for target in ["/static/a.css", "/static//b%20c%2Fd.css;v=1"] {
                get(0, target, "first").await;
                assert_eq!(get(1, target, "second").await, "file for first", "{host}{target} is shared");
            }
        }
    }
    assert!(tried > 500, "only {tried} spellings were tried");
}

/// The account has no `Cache-Control`, and the cart has a careless one.
fn page(request: &Received) -> Reply {
    let kind = request.header("host").and_then(|host| host.split('.').next()).expect("a host");
    let (path, visitor) = (read(kind, &request.target), request.header("cookie").expect("a cookie"));
    let page = Reply::new(200).header("content-type", "text/html").body(format!("page of {visitor}"));
    match is_personal(&path) {
        true if path.starts_with("/cart") => page.header("cache-control", "max-age=600"),
        true => page,
        false => Reply::new(200).header("content-type", "text/css").body(format!("file for {visitor}")),
    }
}

pub fn is_personal(path: &str) -> bool {
    path.starts_with("/account") || path.starts_with("/cart")
}

pub fn spellings() -> Vec<String> {
    const SEPARATORS: &[&str] = &["/", "//", "%2f", "%5c", ";a/"];
    let parts: [&[&str]; 5] = [
        &["/static", "/x", "/cart", "/account", "/"],
        SEPARATORS,
        &["", ".", "..", "%2e%2e", "..;", "%252e%252e"],
        SEPARATORS,
        &["account", "cart", "CART", "static/a.css"],
    ];
    parts.iter().fold(vec![String::new()], |starts, part| {
        starts.iter().flat_map(|start| part.iter().map(move |next| format!("{start}{next}"))).collect()
    })
}

/// The path that an origin of this kind serves for a target.
pub fn read(kind: &str, target: &str) -> String {
    let replace =
        |text: &str, escape: &str, plain| text.replace(escape, plain).replace(&escape.to_uppercase(), plain);
    let decode = |text: &str| {
        let escapes = [("%2e", "."), ("%2f", "/"), ("%5c", "\\"), ("%25", "%")];
        escapes.iter().fold(text.to_owned(), |text, (escape, plain)| replace(&text, escape, plain))
    };
    match kind {
        "literal" => target.to_owned(),
        "nginx" => resolve(&decode(target), true),
        "tomcat" => {
            let segments: Vec<_> =
                target.split('/').filter_map(|segment| segment.split(';').next()).collect();
            resolve(&decode(&segments.join("/")), true)
        }
        "iis" => resolve(&decode(target).replace('\\', "/").to_lowercase(), true),
        "whatwg" => resolve(&replace(target, "%2e", "."), false),
        _ => read("nginx", &read("nginx", target)),
    }
}

fn resolve(path: &str, merges_slashes: bool) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "" if merges_slashes => {}
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    format!("/{}", kept.join("/"))
}
