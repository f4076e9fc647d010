//! Draws nginx configurations and requests from few words, so that they often meet.
//!
//! A configuration names its listeners `%HTTP`, `%HTTPS` and `%INNER`, its origins `%A` and `%B`, and has `%N` in all names that
//! must be its own. The visitors are 127.0.0.2 and 127.0.0.3, and nginx sees the node as 127.0.0.1.

use rand::prelude::*;

/// Alternatives, with ` | ` between them. `<NAME>` draws from the list of that name.
const GRAMMAR: &[(&str, &str)] = &[
    ("prefix", "/a | /a/ | /a/b/ | /b/ | /b | /c/ | /admin | /admin/ | /a/b"),
    ("path", "/a | /b/ | /c/x | /admin | /a/b/x.php | /index.php | /x.css | /t1"),
    (
        "pattern",
        r#"\.php$ | ^/a/(.*)$ | ^/(a|b)/(.+) | ^/b(/.*)?$ | \.(css|png)$ | /x | ^/c/(?<name%N>[^/]+) | ^/(?!a/|b/).*x | /\.(?!well) | "^/[a-c]{1}/" | ^/admin | ^/a/(.*)$ | <odd>"#,
    ),
    ("odd", r"(?<!b)/x | ^/a/.*+x | ^/(a)/\1 | ^/[a&&b]/ | ^/b/(.*)$ | ^/c/(.*)$"),
    (
        "variable",
        "$uri | $args | $arg_k | $arg_K | $cookie_sid | $cookie_phpsessid | $http_x_key | $http_user_agent | $http_referer | \
         $request_method | $request_uri | $host | $http_host | $scheme | $https | $remote_addr | $remote_user | $server_name | \
         $query_string | $document_uri | $is_args | $server_protocol | $v%N | $v%N | $w%N | $kind%N | $kind%N | $long%N | $area%N | <rare>",
    ),
    ("rare", "$invalid_referer | $hosts%N | $pid | $ssl_early_data | $chained%N | $http_accept"),
    ("text", r#"one | "two words" | $1 | $2$1 | <variable> | <variable> | "<variable>-<variable>" | """#),
    (
        "condition",
        r#"<variable> | <variable> = <word> | <variable> != <word> | <variable> ~ <search> | <variable> ~* <search> | <variable> !~ <search> | $uri ~ <pattern> | $request_method = POST | $cookie_sid = ann | $arg_k | $area%N = in | $long%N | $invalid_referer | $scheme = http | <doubtful>"#,
    ),
    (
        "doubtful",
        "-f $request_filename | !-e $request_filename | $cookie_sid != $arg_k | $remote_addr = 127.0.0.2 | $http_x_key != k",
    ),
    ("word", r#""" | k | ann | 1 | GET | on | in | one | /a"#),
    ("search", "^k | (a.) | bot | ^$ | ^/(a|b) | [0-9]+ | ^(.)(.)"),
    (
        "target",
        "/b/$1 | /c/x | /a/b/$1?k=1 | /index.php?q=$uri | /b/y? | /$1 | /c/$arg_k | /admin/$1 | /inner/x | /b/$1?k=$1?",
    ),
    (
        "url",
        "/login | https://$host$request_uri | https://other.example/ | /b$uri$is_args$args | $scheme://www.$host/ | /to/$arg_k | /to/$1",
    ),
    (
        "step",
        "set $v%N <text>; | set $v%N \"${v%N}x\"; | set $w%N <text>; | <rewrite> | <rewrite> | if (<condition>) { <action> } | \
         if (<condition>) { <action> } | if (<condition>) { <action> <action> } | if (<condition>) { set $v%N <text>; } | <seldom>",
    ),
    (
        "seldom",
        "break; | set $args k=<word2>; | if ($long%N) { return 301 $long%N; } | if ($area%N != in) { return 403; } | <return>",
    ),
    ("word2", "1 | $cookie_sid | 2&$args"),
    (
        "rewrite",
        "rewrite <pattern> <target> last; | rewrite <pattern> <target> break; | rewrite <pattern> <target>; | \
         rewrite <pattern> <url> permanent; | rewrite <pattern> <target> redirect; | rewrite ^/a/(.*) /$1 break; | rewrite ^/a(.*) $1 break;",
    ),
    (
        "return",
        "return 403; | return 404; | return 302 <url>; | return 301 <url>; | return 200 <text>; | return 204; | return 444; | return 418; | return 308 <url>;",
    ),
    ("action", "<return> | <return> | <rewrite> | set $w%N <text>; | break;"),
    ("origin", "%A | %A | %B | pool%N"),
    (
        "pass",
        "proxy_pass http://<origin>; | proxy_pass http://<origin>; | proxy_pass http://<origin>; | proxy_pass http://<origin><suffix>; | proxy_pass $backend%N;",
    ),
    (
        "suffix",
        "$request_uri | $uri$is_args$args | $uri | /v/$1 | /v?k=$arg_k | /v$request_uri | /v/$1$is_args$args",
    ),
    (
        "moving",
        "<pass> | <pass> | proxy_pass http://<origin>/; | proxy_pass http://<origin>/v2/; | proxy_pass http://<origin>/a/;",
    ),
    (
        "files",
        "root %FILES; | root %FILES; try_files $uri $uri/ /index.html; | root %FILES; try_files $uri @named; | root %FILES; index index.php index.html; | \
         root %FILES; try_files $uri /index.php$is_args$args; | root %FILES; try_files $uri =404; | fastcgi_pass 127.0.0.1:1; | empty_gif; | root %FILES; try_files $uri /admin/;",
    ),
    (
        "network",
        "127.0.0.1 | 127.0.0.2 | 127.0.0.3 | 127.0.0.2/31 | 127.0.0.0/8 | 10.0.0.0/8 | ::1 | 127.0.0.0/31",
    ),
    (
        "addresses",
        "allow <network>; deny all; | deny <network>; | allow <network>; allow <network>; deny all; | deny <network>; allow <network>; deny all; | deny all; | allow all;",
    ),
    (
        "password",
        "auth_basic Staff; auth_basic_user_file users; | auth_basic $realm%N; auth_basic_user_file users; | auth_basic off;",
    ),
    (
        "access",
        "<addresses> | <addresses> | <password> | satisfy any; <addresses> <password> | auth_request /auth; | auth_request off; | \
         satisfy any; <addresses> auth_request /auth; | auth_request /auth; auth_request_set $user%N $upstream_http_x_user; proxy_set_header X-User $user%N; | \
         client_max_body_size <size>; | limit_req zone=wide burst=9000 nodelay; | limit_conn each 900; | valid_referers <referers>; | \
         set_real_ip_from 127.0.0.2; real_ip_header X-Client; <addresses>",
    ),
    ("size", "10 | 1k | 0 | 2m"),
    (
        "referers",
        r"none blocked server_names x.example | *.example.org | none www.example.org/a ~\.test | blocked example.*",
    ),
    (
        "response",
        "add_header X-One <text>; | add_header X-Two <text> always; | add_header X-One <text>; add_header X-One 2; | expires <time>; | \
         add_header Cache-Control public; | charset utf-8; | add_header X-Cache $upstream_cache_status; | add_header X-Seen $upstream_http_x_user; | \
         add_header X-Sent $sent_http_x_user$status; | default_type text/html; | add_header X-Port $server_port;",
    ),
    ("time", "1h | off | -1 | max | epoch | $lifetime%N | 1y"),
    (
        "proxy",
        "proxy_set_header X-One <text>; | proxy_set_header X-Key <text>; | proxy_set_header Host <host>; | proxy_set_header Cookie \"\"; | \
         proxy_set_header X-Real-IP $remote_addr; | proxy_hide_header X-User; | proxy_redirect off; | proxy_redirect http://%A/ /moved/; | \
         proxy_http_version 1.1; | proxy_read_timeout 30s; | proxy_buffering off; | sub_filter page text; sub_filter_once off; | <cache> | <cache> | <cache>",
    ),
    ("host", "$host | $http_host | app.internal | $proxy_host | $host | $arg_k.example"),
    (
        "cache",
        "proxy_cache zone; <valid> | proxy_cache zone; <valid> <keying> | proxy_cache zone; <valid> <keying> | proxy_cache zone; | proxy_cache off;",
    ),
    (
        "valid",
        "proxy_cache_valid 200 10m; | proxy_cache_valid 10m; | proxy_cache_valid 404 0s; proxy_cache_valid any 5m;",
    ),
    (
        "keying",
        "proxy_cache_key %N$host$request_uri-<variable>; | proxy_cache_key %N$host$request_uri$cookie_sid$remote_user; | proxy_no_cache <variable>; | \
         proxy_cache_bypass <variable>; | proxy_no_cache $cookie_phpsessid; proxy_cache_bypass $cookie_phpsessid; | proxy_no_cache $upstream_http_x_user; | \
         proxy_ignore_headers Cache-Control Expires; | proxy_ignore_headers Cache-Control; | proxy_ignore_headers Set-Cookie; | proxy_cache_key %N$request_uri$remote_port;",
    ),
    (
        "untranslated",
        "proxy_pass_request_headers off; | proxy_method POST; | proxy_cookie_path / /p/; | sub_filter page text; | ssi on; | \
         error_page 403 404 418 = @named; | error_page 401 403 =302 https://login.example/; | error_page 404 = /admin/; proxy_intercept_errors on; | \
         secure_link_secret word; | add_before_body /b/; | proxy_set_body changed; | proxy_redirect ~^(.*)$ /all;",
    ),
    ("setting", "<access> | <response> | <response> | <proxy> | <proxy> | <proxy> | <access> | <other>"),
    (
        "other",
        "<untranslated> | <untranslated> | gzip off; | error_page 500 502 /index.html; | server_tokens off;",
    ),
    (
        "outer",
        "add_header X-Outer $host; | proxy_set_header X-Outer $request_method; | client_max_body_size 100; | deny 127.0.0.3; | gzip off; | proxy_cache zone;",
    ),
    (
        "variant",
        "add_header X-If <text>; | expires 5m; | proxy_pass http://%B; | <action> add_header X-If 1 always;",
    ),
];

const TABLES: &str = r#"
upstream pool%N { server %B; server 127.0.0.1:1 backup; keepalive 2; }
map <source> $kind%N { <entry> <entry2> default <value>; }
map $kind%N$arg_k $chained%N { ~^one(.*) got$1; "" none; }
map $http_x_key $backend%N { default http://%A; k http://%B; ~^b http://%B/v; }
map $host $hosts%N { hostnames; *.s%N.test sub; .a.s%N.test deep; www.* www; }
map $sent_http_content_type $lifetime%N { default off; text/html 1h; }
map $uri $long%N { %LONG /c/x /c/y; ~^/b/x(.*) /new$1; }
geo $area%N { default out; <network> in; 127.0.0.4/30 near; }
geo $realm%N { default Staff; <network> off; }
"#;
const OF_TABLES: &[(&str, &str)] = &[
    ("source", "$uri | $http_user_agent | $arg_k | $cookie_sid | $request_method$http_x_key | $remote_addr"),
    ("entry", r"ANN one; | /a 1; | ~^/a/(.*) $1; | ~*BOT in; | ~.* 0; | 127.0.0.2 in;"),
    ("entry2", r#""" k; | ~^P on; | 1 $host; | ~(n+) $1; | GET one;"#),
    ("value", r#""" | 0 | other | $scheme"#),
];
/// These may stand twice in a block.
const REPEATABLE: &str = "allow deny add_header proxy_set_header proxy_hide_header proxy_cache_valid proxy_no_cache proxy_cache_bypass";

pub struct Generator(StdRng);

/// What a visitor sends.
#[derive(Clone, Debug)]
pub struct Visit {
    pub is_tls: bool,
    pub host: String,
    pub method: String,
    pub target: String,
    pub fields: Vec<(&'static str, String)>,
    pub body_bytes: usize,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    pub fn chance(&mut self, percent: u32) -> bool {
        self.0.random_range(0..100) < percent
    }

    /// The directives of `http` that all configurations in one nginx share.
    pub fn shared(&mut self) -> String {
        let zones = "error_log stderr emerg; proxy_cache_path cache keys_zone=zone:1m; proxy_cache_key $server_addr$scheme$host$request_uri;
            limit_req_zone $binary_remote_addr zone=wide:1m rate=9000r/s; limit_conn_zone $binary_remote_addr zone=each:1m;
            ssl_certificate site.pem; ssl_certificate_key site.key;";
        format!("{zones} {}\n", self.draw("<outer> | gzip off;"))
    }

    pub fn configuration(&mut self) -> String {
        let long: String = (0..20).map(|number| format!("/t{number} /u{number}; ")).collect();
        let text = self.expand(TABLES).replace("%LONG", &long);
        let main = self.draw("%HTTP | %HTTP | %HTTP; listen %HTTPS ssl | %HTTPS ssl");
        let name = self.draw("s%N.test | s%N.test www.s%N.test | .s%N.test | localhost");
        let mut servers = vec![self.server(&main, &name, 5)];
        if main.starts_with("%HTTPS") || self.chance(20) {
            let listen = self.draw("%HTTP | %HTTP default_server");
            servers.push(format!("server {{ listen {listen}; return 301 https://$host$request_uri; }}\n"));
        }
        if self.chance(25) {
            let name = self.draw(r"*.s%N.test | a.s%N.test | www.* | ~^(?<sub%N>[a-z]+)\.s%N\.test$ | _");
            let listen = self.draw("%HTTP | %HTTPS ssl | %HTTPS ssl default_server");
            servers.push(self.server(&listen, &name, 1));
        }
        if self.chance(15) {
            servers
                .push("server { listen %INNER; location / { proxy_pass http://%B/inner/; } }\n".to_owned());
        }
        let first = self.0.random_range(0..servers.len());
        servers.rotate_left(first);
        text + &servers.concat()
    }

    /// Two visitors ask for the same URL.
    pub fn visits(&mut self, number: u64) -> [Visit; 2] {
        let path = self.draw(
            "<prefix> | <prefix>x | <path> | <path> | /a/x | /a/b/x | /b/x.css | /c/x.php | / | /admin/x | /a/file.txt | /a/a/x | /inner/x | \
             /b/x.PHP | /t7 | /.git | /auth | /a/x%20y | /%61/x | //admin/x | /a//b/x | /c/../admin/x | /a/b%2Fx | /a/x;y | /a/admin/x",
        );
        let query = self.draw(" |  |  | ?k=1 | ?K=ann&z | ?k=0 | ?z=1&k=k");
        let host =
            self.draw("s%N.test | s%N.test | s%N.test | s%N.test | www.s%N.test | a.s%N.test | b.a.s%N.test");
        let reply = self.draw("plain | plain | plain | fresh | fresh | stale | accel | dated | cookie | private | missing | moved | download | targeted");
        let (is_tls, method) =
            (self.chance(35), self.draw("GET | GET | GET | GET | GET | GET | POST | HEAD | DELETE"));
        ["ann", "bob"].map(|name| {
            let mut fields = vec![("accept-language", reply.clone())];
            for (field, percent, values) in [
                ("cookie", 55, format!("sid={name} | a=1; SID={name} | PHPSESSID={name}")),
                (
                    "authorization",
                    25,
                    "Basic YW5uOnNlY3JldA== | Basic YW5uOnNlY3JldA== | Basic Ym9iOndyb25n".to_owned(),
                ),
                ("x-key", 30, "k | b1 | 0".to_owned()),
                ("user-agent", 40, "BadBot/1 | ann".to_owned()),
                (
                    "referer",
                    25,
                    "https://www.example.org/a | http://other.test/ | x | https://example.org:8/".to_owned(),
                ),
                ("x-client", 10, "10.1.1.1 | 192.0.2.1".to_owned()),
            ] {
                if self.chance(percent) {
                    fields.push((field, self.draw(&values)));
                }
            }
            let body_bytes = if method == "POST" { self.0.random_range(1..150) } else { 0 };
            let host = host.replace("%N", &number.to_string());
            Visit {
                is_tls,
                host,
                method: method.clone(),
                target: [&*path, &query].concat(),
                fields,
                body_bytes,
            }
        })
    }

    fn server(&mut self, listen: &str, name: &str, locations: usize) -> String {
        let mut text = format!(
            "server {{\n  listen {listen}; server_name {name};\n  {}{}\n",
            self.settings(1),
            self.steps(25)
        );
        let mut heads = Vec::new();
        for at in 0..self.0.random_range(1..=locations) {
            let head = match at == 0 && self.chance(85) {
                true => "/".to_owned(),
                false => self.draw("<prefix> | <prefix> | <prefix> | ^~ <prefix> | = <path> | ~ <pattern> | ~ <pattern> | ~* <pattern>"),
            };
            let bare = head.replace("^~ ", "");
            if !heads.contains(&bare) {
                heads.push(bare);
                text += &self.location(&head, true);
            }
        }
        text += &format!("  location @named {{ {}{} }}\n", self.settings(1), self.draw("<pass>"));
        // nginx refuses a variable that nothing sets.
        text += "  location @variables { set $v%N 1; set $w%N 1; }\n";
        text += "  location = /auth { internal; proxy_pass http://%A; proxy_cache off; proxy_pass_request_body off; proxy_set_header Content-Length \"\"; }\n";
        if self.chance(15) {
            text += &self.draw("  location ^~ /inner/ { internal; proxy_pass http://%B; }\n |   location ^~ /inner/ { internal; <addresses> root %FILES; }\n");
        }
        text + "}\n"
    }

    fn location(&mut self, head: &str, may_nest: bool) -> String {
        let mut body = self.settings(2) + &self.steps(35);
        if self.chance(12) {
            body += &self.expand("if (<condition>) { <variant> } ");
        }
        if self.chance(8) {
            body += &self.draw("limit_except GET { <addresses> } | limit_except POST { <password> }");
        }
        let is_pattern = head.starts_with('~');
        let has_files = self.chance(14);
        body += &self.draw(if has_files {
            "<files>"
        } else if is_pattern {
            "<pass>"
        } else {
            "<moving>"
        });
        if may_nest && !head.starts_with('=') && self.chance(15) {
            let prefix = head.rsplit(' ').next().unwrap_or_default();
            let inner = if is_pattern {
                self.draw("~ <pattern>")
            } else {
                self.draw(&format!("~ <pattern> | {prefix}x | ^~ {prefix}b | = {prefix}x"))
            };
            body += &format!("\n  {}  ", self.location(&inner, false));
        }
        format!("  location {head} {{ {body} }}\n")
    }

    fn steps(&mut self, percent: u32) -> String {
        let mut text = String::new();
        while self.chance(percent) {
            text += &self.expand("<step> ");
        }
        text
    }

    /// nginx refuses most directives that a block has twice.
    fn settings(&mut self, count_max: usize) -> String {
        let (mut text, mut names) = (String::new(), Vec::new());
        for _ in 0..self.0.random_range(0..=count_max + 1) {
            let lines = self.draw("<setting>");
            let new: Vec<_> = lines
                .split(';')
                .filter_map(|line| line.split_whitespace().next())
                .map(str::to_owned)
                .collect();
            if new
                .iter()
                .all(|name| !names.contains(name) || REPEATABLE.split(' ').any(|known| known == name))
            {
                names.extend(new);
                text += &(lines + " ");
            }
        }
        text
    }

    fn draw(&mut self, alternatives: &str) -> String {
        let all: Vec<_> = alternatives.split(" | ").collect();
        let drawn = all[self.0.random_range(0..all.len())];
        self.expand(drawn)
    }

    fn expand(&mut self, text: &str) -> String {
        let mut pieces = text.split('<');
        let mut expanded = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = piece.split_once('>').unwrap_or_default();
            expanded += &match GRAMMAR.iter().chain(OF_TABLES).find(|(known, _)| *known == name) {
                Some((_, alternatives)) => self.draw(alternatives) + rest,
                None => format!("<{piece}"),
            };
        }
        expanded
    }
}
