//! Many redirects become a list. `starling compare` holds the node against nginx.

use super::*;

/// A line that is repeated with a number for `#`, and what stands around all those lines.
const FORMS: [(&str, &str); 15] = [
    ("rewrite ^/old/#$ /new/# permanent;", "SERVER LINES"),
    (
        r"rewrite ^/old/#/?$ https://b.example/?id=#; rewrite ^/old/#\.html$ /page/#? redirect;",
        "SERVER LINES",
    ),
    ("rewrite ^/old/#$ /first/# permanent; rewrite ^/old/#$ /second permanent;", "SERVER LINES"),
    (
        "rewrite '^/old/# é$' $scheme://b.example/# permanent;",
        "SERVER location /old/ { add_header X-A 1; LINES root absent; }",
    ),
    (
        "rewrite ^/old/#$ /new/# permanent;",
        "SERVER rewrite ^/a$ /b permanent; rewrite ^/old/7+$ /taken redirect; LINES",
    ),
    ("rewrite ^/old/#$ /new/# permanent;", "SERVER location /old/ { LINES return 410; }"),
    ("location = /old/#/ { return 302 /new/#; }", "SERVER LINES location /old/ { deny all; }"),
    ("if ($request_uri = /old/#?a=1) { return 308 /new/#; }", "SERVER LINES"),
    ("location = /old/# { return 301 https://$host/new/#$is_args$args; }", "SERVER LINES"),
    ("location = /old/# { rewrite ^(.*)$ /new/# redirect; }", "SERVER rewrite ^/alias$ /old/7; LINES"),
    ("location = /old/# { return 302 /new/#; }", "SERVER rewrite ^/OLD/7(.*) /old/7$1; LINES"),
    (
        "/old/# /new/#;",
        "map $uri $to { LINES ~^/old/ /rest; /alias ''; } SERVER if ($to) { return 301 $to; }",
    ),
    (
        "/old/# /new/#; /old/#?a=1 /one/#;",
        "map $request_uri $to { LINES } SERVER if ($to != '') { rewrite ^ $to permanent; }",
    ),
    (
        "/old/# /new/#;",
        "map $uri $to { LINES } SERVER rewrite ^/alias$ /Old/7; if ($to) { return 302 $scheme://$server_name$to; }",
    ),
    (
        "HOST/old/# https://b.example/#;",
        "map $host$uri $to { LINES } SERVER if ($to) { return 301 $to$is_args$args; }",
    ),
];
const TARGETS: &str = "/old/0 /old/7 /old/299 /old/300 /old/7/ /OLD/7 /old/7?a=1 /old/7?b /old/%37 /old/7.html?a=1 \
    /old/7%20%C3%A9 /old//7 /alias?a=1";

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_redirects_can_be_applied_and_lead_where_nginx_does() {
    let mut text = "map_hash_bucket_size 256;".to_owned();
    let mut urls = Vec::new();
    for (at, (line, around)) in FORMS.into_iter().enumerate() {
        let lines: String = (0..300).map(|number| line.replace('#', &number.to_string()) + "\n").collect();
        let site =
            around.replace("SERVER", "server { listen LISTEN; server_name HOST;").replace("LINES", &lines);
        text += &site.replace("HOST", &format!("s{at}.test")).replace("$to", &format!("$to{at}"));
        text += " location / { root absent; } }\n";
        urls.extend(TARGETS.split(' ').map(|target| format!("http://s{at}.test{target}")));
    }
    let old = Old::start(&text).await;
    // The empty bucket answers 404 like nginx, while a fallback would make up for a redirect that the node lacks.
    let imported = old.import(&["--bucket"]).await;
    old.expect_same(&applied(&imported).await, &urls, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_is_said_to_work_only_if_it_can_be_applied() {
    let node = spare_node().await;
    let users = write(&node, "users", "# staff\nann:{PLAIN}secret\n");
    let patterns: String = (0..300).map(|at| format!("rewrite ^/old/{at}/(.*) /new/$1 permanent;")).collect();
    for (lines, options, refusal) in [
        (&*patterns, &[][..], Some("65536")),
        ("proxy_pass http://unix:/absent.sock;", &[], Some("socket")),
        ("proxy_pass http://unix:/absent.sock;", &["--fallback=http://127.0.0.1:1"], None),
        (&format!("auth_basic a; auth_basic_user_file {users}; proxy_pass http://127.0.0.1:1;"), &[], None),
    ] {
        let Output { stdout, stderr, .. } =
            import(&format!("server {{ location / {{ {lines} }} }}"), options).await;
        let file = write(&node, "services.toml", stdout);
        let applied = starling(&["apply", &file, "--dry-run", "--admin", &node.admin_url()]).await;
        assert_eq!(
            [applied.code == Some(0), stderr.contains("): works")],
            [refusal.is_none(); 2],
            "{applied:?}{stderr}"
        );
        if let Some(cause) = refusal {
            assert_has(&stderr, &["cannot be applied", cause, "the file of each node"]);
        }
    }
}
