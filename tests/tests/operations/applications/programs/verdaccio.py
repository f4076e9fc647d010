"""Verdaccio has a public package and a private one. Its users publish, install and unpublish them with npm's requests."""

import base64
import hashlib
import urllib.parse

from lab import TOOLS, URL, Site, Visitor

SERVICE = 'preset = "auto"'
# Verdaccio's guide caches nothing. Only the files of its web pages are safe: a tarball may be private or unpublished.
NGINX = """
location /-/static/ { proxy_pass http://origin; proxy_cache_valid 200 1d; }
location / { proxy_pass http://origin; proxy_cache off; }
"""
MASKS = [r"(?<=/-/user/token/).*", r'"token": ?"[^"]*"', r"\d+-[0-9a-f]{16}\b"]

PASSWORD = "a-password-of-the-test"
SETTINGS = """
storage: storage
auth: { htpasswd: { file: users } }
web: { gravatar: false }
packages:
  "@staff/*": { access: $authenticated, publish: $authenticated, unpublish: $authenticated }
  "**": { access: $all, publish: $authenticated, unpublish: $authenticated }
"""
NPM = {"user-agent": "npm/10.8.2 node/v20.20.2 linux x64 workspaces/false", "accept": "*/*"}
ABBREVIATED = "application/vnd.npm.install-v1+json; q=1.0, application/json; q=0.8, */*"


def install(site: Site) -> None:
    site.write({"config.yaml": SETTINGS})


def start(site: Site) -> None:
    site.serve(TOOLS / "verdaccio/node_modules/.bin/verdaccio", "--config", site.home / "config.yaml", "--listen", f"127.0.0.1:{site.port}")


def document(name: str) -> str:
    return "/" + name.replace("/", "%2f")


def tarball(name: str, version: str) -> str:
    return f"/{name}/-/{name.split('/')[-1]}-{version}.tgz"


def publish(user: Visitor, name: str, version: str, expect: int = 201) -> None:
    content = b"\x1f\x8b" + f"{name}@{version}".encode() * 5_000
    dist = {"shasum": hashlib.sha1(content).hexdigest(), "tarball": URL + tarball(name, version)}
    attachment = {"content_type": "application/octet-stream", "data": base64.b64encode(content).decode(), "length": len(content)}
    package = {
        "_id": name,
        "name": name,
        "dist-tags": {"latest": version},
        "versions": {version: {"name": name, "version": version, "dist": dist}},
        "_attachments": {f"{name}-{version}.tgz": attachment},
    }
    user.send("PUT", document(name), json=package, expect=expect)


def download(visitor: Visitor, name: str, version: str, expect: int) -> None:
    for accept in [ABBREVIATED, "application/json"]:
        visitor.get(document(name), headers={"accept": accept}, expect=expect)
    visitor.get(tarball(name, version), expect=expect)


def play(site: Site, alice: Visitor, bob: Visitor, guest: Visitor) -> None:
    for visitor in [alice, bob, guest] * 3:
        visitor.open("/", expect=200)
    for visitor in [alice, bob, guest]:
        visitor.cookies.clear()
        visitor.session.headers.update(NPM)
    for user in [alice, bob]:
        account = user.send("PUT", f"/-/user/org.couchdb.user:{user.name}", json={"name": user.name, "password": PASSWORD}, expect=201)
        user.session.headers["authorization"] = f"Bearer {account.json()['token']}"

    publish(alice, "swifts", "1.0.0")
    publish(alice, "@staff/wages", "1.0.0")
    publish(guest, "swifts", "1.0.1", expect=401)
    for visitor in [alice, bob, guest] * 3:
        visitor.get("/-/whoami")
        visitor.get("/-/v1/search?text=s", expect=200)
        download(visitor, "swifts", "1.0.0", 200)
        download(visitor, "@staff/wages", "1.0.0", 401 if visitor is guest else 200)

    publish(bob, "swifts", "1.1.0")
    for visitor in [alice, guest] * 3:
        download(visitor, "swifts", "1.1.0", 200)

    revision = alice.get("/swifts?write=true", expect=200).json()["_rev"]
    alice.send("DELETE", f"/swifts/-rev/{revision}", expect=201)
    token = bob.session.headers["authorization"].removeprefix("Bearer ")
    bob.send("DELETE", f"/-/user/token/{urllib.parse.quote(token, safe='')}", expect=200)
    del bob.session.headers["authorization"]
    for _ in range(3):
        download(guest, "swifts", "1.0.0", 404)
        download(alice, "swifts", "1.1.0", 404)
        download(bob, "@staff/wages", "1.0.0", 401)
