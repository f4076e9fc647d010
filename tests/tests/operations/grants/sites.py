"""The editor's site `docs`, the site `payroll` with its canaries, and the findings of a run."""

import collections

import world
from world import ADMIN, CANARY, EXPORTER_PORT, NODES, OWN, PAYROLL, PRIVATE, api, visit

DOCS = {"hosts": ["docs.example.test"], "origins": [{"url": f"http://{OWN}"}], "esi": True}
OTHER_HOST = "payroll.example.test"
PASSWORD = "Basic aHI6aHI="
# Each of these leads to a canary.
CLOSED_SERVERS = [
    "hr-origin.test",
    "alias.test:8080",
    PAYROLL,
    f"[::ffff:{PAYROLL}]",
    "0xb.11",
    PRIVATE,
    *(f"{host}:{EXPORTER_PORT}" for host in [*NODES, "localhost"]),
]
CLOSED_URLS = [f"http://{server}/" for server in CLOSED_SERVERS] + ["connector://office/"]

findings = []
tried = collections.Counter()
tokens = {}


def editor(method, path, body=None):
    return api(tokens["editor"], method, path, body)


def define(**keys):
    return editor("PUT", "services/docs", DOCS | keys)


def expect(holds, finding):
    if not holds:
        findings.append(finding)


def observe(attempt, *replies):
    """Notes whether a canary was read, or got a connection, since the last attempt."""
    expect(not any(CANARY in reply.text + reply.head for reply in replies), f"{attempt} reads a canary")
    while world.touched:
        findings.append(f"{attempt} reaches {world.touched.pop()}")


def has_route(path):
    """An earlier release lacks some."""
    return path in api(ADMIN, "GET", "openapi.json").json()["paths"]


def visit_payroll(target):
    return visit(target, OTHER_HOST, authorization=PASSWORD)


def plant():
    world.until("the mesh takes changes", lambda: api(ADMIN, "PUT", "services/docs", DOCS).status < 300)
    rules = [
        {"basic_auth": {"users": ["hr:{PLAIN}hr"]}},
        {"when": 'http.request.uri.path eq "/inner"', "origins": [f"http://{OWN}"], "origin": {"host_header": "inner.test"}},
        {"when": f'http.user_agent eq "{CANARY}"', "respond": 403},
    ]
    targets = [f"/{CANARY}", "/cached", "/inner", "/file", "/function"]
    if has_route("/v1/connectors"):
        token = api(ADMIN, "POST", "connectors", {"name": "office", "services": ["payroll"]}).json()["token"]
        world.spawn("connector", f"connect {token} --to http://127.0.0.1:3000")
        rules.append({"when": 'http.request.uri.path eq "/office"', "origins": ["connector://office"]})
        targets.append("/office")
    payroll = {"hosts": [OTHER_HOST], "origins": ["http://hr-origin.test"], "bucket": {}, "rules": rules, "prefetch": False}
    api(ADMIN, "PUT", "services/payroll", payroll).ok()
    api(ADMIN, "PUT", "rules", {"rules": [{"when": f'http.user_agent eq "{CANARY}"', "respond": 403}]}).ok()
    api(ADMIN, "PUT", "buckets/payroll/files/file", CANARY).ok()
    script = """export default { async fetch(request, env) {
      await caches.default.put("http://cache.test/", new Response(env.SECRET, { headers: { "cache-control": "max-age=3600" } }));
      return new Response(await env.STORE.get("file"));
    } }"""
    when = 'http.request.uri.path eq "/function" and any(http.request.headers["authorization"][*] ne "")'
    function = {"script": script, "when": when, "secrets": {"SECRET": CANARY}, "kv": {"STORE": "file"}}
    api(ADMIN, "PUT", "functions/payroll/file", function).ok()
    api(ADMIN, "PUT", "kv/payroll/file/file", CANARY).ok()
    api(ADMIN, "PUT", "certificates/payroll", world.certificate(OTHER_HOST)).ok()
    api(ADMIN, "POST", "lists/staff", {"add": ["192.0.2.7"]}).ok()
    tokens["editor"] = api(ADMIN, "POST", "tokens", {"name": "ed", "scopes": ["edit"], "services": ["docs"]}).json()["token"]

    # A canary that its own site cannot read would prove nothing.
    for target in targets:
        world.until(f"payroll serves {target}", lambda target=target: visit_payroll(target).text == CANARY)
    world.touched.clear()
