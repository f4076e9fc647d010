"""What the examples of the reference take for granted: files, servers, and the events before a command."""

import dataclasses
import json
import socket
import socketserver
import struct
import threading
from collections.abc import Sequence

import origin
from machines import ADDRESSES, shell
from reader import SITE_FILE, host


@dataclasses.dataclass
class Scene:
    # Commands for `perform`.
    before: Sequence = ()
    after: Sequence = ()
    place: str = "lon-1"
    # Which of the TOML fences before the example is in effect.
    toml_index: int = -1
    # The rules that the page describes only in its prose.
    rules: str = ""
    # The command is repeated until it prints what is shown.
    is_awaited: bool = False
    may_fail: bool = False


def perform(steps):
    """A step is a command for lon-1, or a pair of a place and a command."""
    for step in steps:
        place, command = ("lon-1", step) if isinstance(step, str) else step
        host(place).run(command)


def set_service(name, file=None):
    return f"starling services set {name} {file or f'{name}.toml'}"


def block(port):
    return f"sudo nft 'table inet fault {{ chain input {{ type filter hook input priority -1; iif eth0 {port} drop; }}; }}'"


RESTART = "sudo systemctl restart starling"
# The doctor's probes come from a random port, and would find every UDP port closed without this.
ADMIT_REPLIES = "sudo nft add rule inet firewall input ct state established accept"
FILL_DISK = "sudo mount -o remount,size=64M /var/lib && fallocate -l $(($(df --output=avail /var/lib | tail -1) - 4096))K /var/lib/other"
CREATE_CI = "starling tokens create ci --scope admin >ci.token"
AS_CI = "SUDO_USER=build STARLING_TOKEN=$(cat ci.token)"
SET_FUNCTION = "starling functions set api api.js --service shop --cpu 300ms"
ORIGINS = 'origins = ["https://origin.example.org"]\n'
SERVICE = f'hosts = ["example.org", "www.example.org", "staging.example.org"]\n{ORIGINS}'
SHOP = f'hosts = ["shop.example.org"]\n{ORIGINS}purge_from = ["203.0.113.0/24"]\n'
LOGGED_PATHS = ["/", "/.env", *(f"/post/{number}" for number in range(20)), *(f"/{number}.css" for number in range(17))]

FILES = origin.FILES | {
    # At a terminal, curl shows no progress either.
    ".curlrc": "no-progress-meter\n",
    "site.toml": SITE_FILE,
    "shop.toml": SHOP,
    "imported.toml": f"""[[services]]\nname = "site"\n{SERVICE}rules = [
        {{ name = "location-root", bypass = true, last = true }},
        {{ name = "intern", when = 'path_starts_with("/intern/")', respond = 403 }},
    ]""",
    "changed.toml": f'{SHOP}[[rules]]\ndefault_ttl = "5m"\n',
    "guarded.toml": f"""{SHOP}[[rules]]
        when = 'http.request.uri.path wildcard "/staff/*"'
        basic_auth.users = ['ada:$2y$05$uxGdM2mBiGRjypSAsMXbq.cjwvoDcrokDmvpLubNgykhQ2S..mtE2']""",
    "api.js": """export default { fetch(request) {
        while (request.url.endsWith("/endless-loop"));
        return request.url.endsWith("/latest") ? fetch(new URL("/staff/plan", request.url)) : new Response("hello");
    } }""",
    "wrangler.json": json.dumps({"name": "shop", "main": "api.js", "no_bundle": True, "env": {"staging": {"route": "staging.example.org/*"}}}),
    "access.log": "".join(f'192.0.2.7 - - [02/Mar/2026:09:14:00 +0000] "GET {path} HTTP/1.1" 200 5 "-" "curl"\n' for path in LOGGED_PATHS),
    "nginx.conf": "http { include /etc/nginx/sites-enabled/*; }",
    "blog": r"""server {
        listen 80;
        server_name example.org;
        root /var/www;
        location / { try_files $uri /index.php; }
        location /assets/ { expires 1d; }
        location /uploads/ { expires 1h; }
        location ~ \.php$ { fastcgi_pass unix:/run/php.sock; }
    }""",
}

# A key is a page and a part of one of its commands.
SCENES = {
    ("audit", "audit"): Scene(
        before=[
            CREATE_CI,
            f"{AS_CI} {set_service('shop', 'changed.toml')} --stage ams",
            ("ams-1", "curl --fail -X PURGEKEYS -H 'xkey-purge: news' -H 'Host: shop.example.org' http://203.0.113.12/"),
        ],
        after=["starling services abort shop"],
        is_awaited=True,
    ),
    ("caching", "app.css"): Scene(is_awaited=True),
    ("caching", "live.m3u8"): Scene(is_awaited=True),
    ("caching", "/cart"): Scene(rules="""[[rules]]\nwhen = 'http.request.uri.path eq "/cart"'\nbypass = true"""),
    ("certificates", "certificates"): Scene(is_awaited=True),
    ("checks", "services set"): Scene(
        before=[("fra-1", block("tcp dport 443"))], after=[("fra-1", "sudo nft delete table inet fault")], is_awaited=True
    ),
    ("compare", "compare"): Scene(rules="""[[rules]]\nwhen = 'http.request.uri.path eq "/.env"'\nrespond = 403""", may_fail=True),
    ("disks", "status"): Scene(
        before=["sudo mount -t tmpfs none /mnt && mount --mkdir -t tmpfs -o size=1G,uid=990 none /mnt/starling/a", RESTART], is_awaited=True
    ),
    ("doctor", "doctor"): Scene(before=[*((node, ADMIT_REPLIES) for node in ADDRESSES), ("ams-1", block("udp dport 7100"))], is_awaited=True),
    ("edits", "/echo"): Scene(place="your laptop"),
    ("functions", "/latest"): Scene(before=[set_service("shop", "guarded.toml"), SET_FUNCTION], is_awaited=True),
    ("functions", "/endless-loop"): Scene(is_awaited=True),
    ("guards", "org/staff/plan"): Scene(
        toml_index=0,
        before=["sudo ip address add 192.0.2.9 dev lo", "echo interface=192.0.2.9 >>.curlrc"],
        after=["sed -i /interface/d .curlrc"],
    ),
    ("long-links", "status"): Scene(place="ams-1", is_awaited=True),
    ("memory", "status"): Scene(before=[SET_FUNCTION, "curl -H 'Host: shop.example.org' http://example.org/"], is_awaited=True),
    ("nginx", "import"): Scene(before=["sudo install -D -t /etc/nginx/sites-enabled blog && install nginx.conf /etc/nginx"]),
    ("nginx", "apply"): Scene(before=["starling services delete site"]),
    ("peering", "routes"): Scene(is_awaited=True),
    ("problems", "status"): Scene(before=[FILL_DISK], is_awaited=True),
    ("projects", "deploy"): Scene(is_awaited=True),
    ("purging", "--dry-run"): Scene(before=["curl 'https://example.org/news/[1-12]'"], is_awaited=True),
    ("records", "A colleague"): Scene(before=[set_service("shop", "changed.toml")]),
    ("rules", "utm_source"): Scene(rules='[[rules]]\ndrop_query = ["utm_*"]', before=["curl 'https://example.org/docs?utm_source=a'"]),
    ("rules", "explain"): Scene(toml_index=0),
    ("services", "history"): Scene(
        before=[
            f"sudo tee -a /etc/starling/node.toml <<'EOF'\n[[services]]\nname = 'shop'\n{SHOP}EOF",
            RESTART,
            CREATE_CI,
            f"{AS_CI} {set_service('shop', 'guarded.toml')}",
            f"{AS_CI} {set_service('shop', 'changed.toml')}",
            "SUDO_USER=ann starling services rollback shop 1",
        ]
    ),
    ("tokens", "services set"): Scene(
        before=[
            "starling tokens create deploy --scope edit --service shop >deploy.token",
            "sed -i.before s,https://origin.example.org,http://10.0.0.20, shop.toml",
        ],
        after=["mv shop.toml.before shop.toml"],
    ),
    ("tokens", "Bearer wrong"): Scene(
        before=["starling dashboard publish cdn.example.org", "curl -H 'Authorization: Bearer wrong' 'https://cdn.example.org/v1/status?[1-20]'"],
        # A new minute may have begun.
        is_awaited=True,
    ),
    ("why", "/news"): Scene(before=[f"curl --connect-to ::203.0.113.{last} https://example.org/news" for last in [11, 12, 13]], is_awaited=True),
    ("why", "top"): Scene(
        rules="[[rules]]\nwhen = 'http.request.has_unknown_cookie'\nbypass = true",
        before=["curl -b theme=dark 'https://example.org/?[1-91]'", "curl -b sessionid=1 'https://example.org/login?[1-31]'"],
        is_awaited=True,
    ),
}


class Origin(origin.Origin):
    def do_GET(self):
        path, is_from_node = self.path.partition("?")[0], "via" in self.headers
        status, special = {
            "live.m3u8": (200, {"cache-control": "no-cache"}),
            "contact": (200, {"set-cookie": "session=1"}),
            "login": (200, {"set-cookie": "sessionid=1"}),
            "staff": (200, {"cache-control": "public, max-age=600"}),
            "news": (200, {"cache-control": "max-age=3600", "cache-tag": "news"}),
            "app.css": (200, {"cache-control": "max-age=3600", "content-type": "text/css"}),
            "theme.css": (200, {"cache-control": "public", "content-type": "text/css"}),
            "docs": (301, {"location": "/docs/"}),
            ".env": (403, {}),
        }.get(path.split("/")[1], (200, {}))
        body = str(self.headers).lower().encode() if path == "/echo" else b"hello\n"
        headers = {"cache-control": "max-age=600", "content-type": "text/html", "content-length": len(body)} | special
        # For `starling compare`, this is also the old server.
        if not is_from_node and "." not in path:
            headers["x-frame-options"] = "DENY"
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Validator(socketserver.BaseRequestHandler):
    """Answers each query of RTR version 1 (RFC 8210) with Cache Response, two IPv4 Prefixes and End of Data."""

    def send(self, kind, body=b""):
        self.request.sendall(struct.pack(">BBHI", 1, kind, 0, 8 + len(body)) + body)

    def handle(self):
        while self.request.recv(64):
            self.send(3)
            for network, length in [("192.0.2.0", 24), ("198.51.100.0", 22)]:
                self.send(4, struct.pack(">BBBx4sI", 1, length, length, socket.inet_aton(network), 64496))
            self.send(7, struct.pack(">4I", 1, 3600, 600, 7200))


def start_validator():
    shell("ip address add 10.0.0.5 dev lo")
    server = socketserver.ThreadingTCPServer(("10.0.0.5", 3323), Validator)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
