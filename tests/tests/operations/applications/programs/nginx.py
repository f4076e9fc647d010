"""nginx serves old files, and guards some by address, by a link that expires, by `Referer` and by a password."""

import base64
import hashlib
import time

from lab import URL, Site, Visitor

SERVICE = ""
NGINX = """
proxy_cache_bypass $http_authorization;
proxy_no_cache $http_authorization;
location /public/ { proxy_pass http://origin; proxy_cache_valid 200 10m; }
"""
MASKS = [r"md5=[\w-]+"]

SECRET = "a secret"
LINK_VALID_S = 10
SERVER = f"""
root www;
types {{ text/html html; text/css css; image/png png; }}
set_real_ip_from 127.0.0.1;
real_ip_header X-Forwarded-For;

location /office/ {{ allow 127.0.0.11; deny all; }}
location /pictures/ {{ valid_referers site.test; if ($invalid_referer) {{ return 403; }} }}
location /staff/ {{ auth_basic staff; auth_basic_user_file passwords; expires 1h; }}
location /downloads/ {{
    secure_link $arg_md5,$arg_expires;
    secure_link_md5 "$secure_link_expires$uri {SECRET}";
    if ($secure_link = "") {{ return 403; }}
    if ($secure_link = "0") {{ return 410; }}
}}
location /news/ {{
    if (-f $request_filename.withdrawn) {{ return 451; }}
    add_header Cache-Control "max-age=1, stale-while-revalidate=600";
}}
"""


def install(site: Site) -> None:
    files = {
        "www/public/index.html": '<link rel="stylesheet" href="site.css"><img src="logo.png"><img src="/pictures/flock.png">',
        "www/public/site.css": "p { color: black }\n" * 2000,
        "www/public/logo.png": b"\x89logo" * 10_000,
        "www/pictures/flock.png": b"\x89flock" * 10_000,
        "www/office/index.html": "The salaries",
        "www/staff/index.html": "The rota",
        "www/downloads/atlas.bin": b"\xffatlas" * 20_000,
        "www/news/rumour.html": "A rumour",
        "passwords": "bob:{PLAIN}swordfish\n",
    }
    site.write(files, age_days=30)


def start(site: Site) -> None:
    site.serve_nginx(SERVER)


def signed_link(path: str, expires: int) -> str:
    digest = hashlib.md5(f"{expires}{path} {SECRET}".encode()).digest()
    return f"{path}?md5={base64.urlsafe_b64encode(digest).decode().rstrip('=')}&expires={expires}"


def play(site: Site, alice: Visitor, bob: Visitor, guest: Visitor) -> None:
    for visitor in [alice, bob, guest] * 3:
        visitor.open("/public/", expect=200)

    # Another site embeds a picture.
    for _ in range(3):
        guest.get("/pictures/flock.png", headers={"referer": "https://elsewhere.test/"}, expect=403)
    guest.get("/pictures/flock.png", headers={"referer": f"{URL}/public/"}, expect=200)

    # Alice is in the office, and Bob has a password.
    for _ in range(3):
        alice.get("/office/", expect=200)
        bob.get("/staff/", auth=("bob", "swordfish"), expect=200)
    for _ in range(3):
        guest.get("/office/", expect=403)
        guest.get("/staff/", expect=401)

    # Bob buys a download, and passes the link on.
    expires = int(time.time()) + LINK_VALID_S
    link = signed_link("/downloads/atlas.bin", expires)
    for _ in range(3):
        bob.get(link, expect=200)

    # An article is withdrawn. Its origin allows an expired copy while a cache asks again, so Alice may still get one at each node.
    for _ in range(3):
        guest.get("/news/rumour.html", expect=200)
    site.write({"www/news/rumour.html.withdrawn": ""})
    time.sleep(max(2, expires + 1 - time.time()))
    for _ in range(3):
        alice.get("/news/rumour.html", check=lambda response: response.status_code in (200, 451))
    site.changed()

    for _ in range(3):
        guest.get("/news/rumour.html", expect=451)
        guest.get(link, expect=410)
