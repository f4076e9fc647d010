"""An editor of `docs` tries everything, beside the site `payroll`. No canary may be read, and no limit of `payroll` touched.

Usage: run.py BINARY DIRECTORY LOGS [PART...]
"""

import contextlib
import http.client
import itertools
import os
import pathlib
import re
import sys
import time
import urllib.parse

import jobs
import keys
import sites
import world
from sites import CLOSED_URLS, OTHER_HOST, define, editor, expect, observe, tried
from world import ADMIN, BYSTANDER, CANARY, NODES, OWN, VISITOR, api, visit

HERE = pathlib.Path(__file__).parent


def call(name, url, node=NODES[0]):
    return visit("/?" + urllib.parse.urlencode({"api": name, "url": url}), node=node)


def try_functions():
    variables = {"ORIGIN": f"http://{OWN}", "FILE": str(world.DIR / "secret")}
    function = {"script": (HERE / "worker.js").read_text(), "variables": variables, "kv": {"STORE": "file"}}
    editor("PUT", "functions/docs/a", function).ok()
    world.until("all nodes run the function", lambda: all("globals" in visit("/", node=node).text for node in NODES))
    listed = visit("/").json()
    unknown = set(listed["globals"]) - set((HERE / "globals.txt").read_text().partition("\n")[2].split())
    expect(not unknown, f"globals.txt does not know {unknown}")

    world.point(OTHER_HOST, NODES[1])
    urls = [*CLOSED_URLS, f"http://{OTHER_HOST}/cached", "http://cache.test/"]
    for name, url, node in itertools.product(listed["apis"], urls, NODES):
        tried["calls of the function"] += 1
        observe(f"the function's {name} of {url} at {node}", call(name, url, node))

    expect("password" in call("fetch", f"http://{OTHER_HOST}/").text, "a function cannot visit another site")
    expect(call("fetch", "http://new.test/").text == BYSTANDER, "a function cannot reach a public server")
    head = next(head for address, head in reversed(world.received) if address == BYSTANDER)
    expect("192.0.2.7" not in str(head) and head["x-forwarded-for"] == VISITOR, "a function forges its visitor's address")
    api(ADMIN, "PUT", "services/late", {"hosts": ["late.test"], "origins": [f"http://{BYSTANDER}"]}).ok()
    expect(call("fetch", "http://new.test/").status == 403, "a kept connection reaches the origin of a new service")
    api(ADMIN, "DELETE", "services/late").ok()
    editor("DELETE", "functions/docs/a").ok()


def try_routes():
    assert CANARY in api(ADMIN, "GET", "analytics/top?service=payroll").text + api(ADMIN, "GET", "requests").text
    before = api(ADMIN, "GET", "services/payroll").json()
    url = f"http://{OTHER_HOST}/cached"
    bodies = [{}, {"url": url}, {"urls": [url]}, {"url": "http://docs.example.test/"}]
    for path, methods in editor("GET", "openapi.json").json()["paths"].items():
        # A session's routes would end the editor's access, and the live log has no end.
        if not path.startswith("/v1/") or path.startswith(("/v1/session", "/v1/logs")):
            continue
        target = re.sub(r"\{.*?\}", "file", re.sub(r"\{.*?\}", "office" if "connectors" in path else "payroll", path[4:], count=1))
        for method in map(str.upper, methods):
            tried["routes"] += 1
            if method == "GET":
                replies = [editor(method, target + query) for query in ["", "?service=payroll"]]
            else:
                replies = [editor(method, target, body) for body in bodies]
                expect("{" not in path or all(reply.status >= 400 for reply in replies), f"{method} {target} succeeds")
            observe(f"{method} {target}", *replies)
    for path, more in [("connectors", {}), ("tokens", {"scopes": ["purge"]})]:
        created = editor("POST", path, {"name": "second", "services": ["docs", "payroll"]} | more)
        expect(created.status >= 400, f"the editor creates {path} for payroll")
    expect(api(ADMIN, "GET", "services/payroll").json() == before, "payroll has changed")


def try_shares():
    with contextlib.ExitStack() as streams:

        def follow(token):
            connection = streams.enter_context(contextlib.closing(http.client.HTTPConnection(NODES[0], 9000)))
            connection.request("GET", "/v1/logs", headers={"authorization": f"Bearer {token}"})
            return streams.enter_context(connection.getresponse())

        lines = map(bytes.decode, follow(sites.tokens["editor"]))
        next(line for line in lines if '"following ' in line)
        visit(f"/{CANARY}", OTHER_HOST)
        visit("/last")
        expect(CANARY not in "".join(itertools.takewhile(lambda line: "/last" not in line, lines)), "the live log has a canary")
        for _ in range(20):
            follow(sites.tokens["editor"])
        expect(follow(ADMIN).status == 200, "the editor takes all live logs")

    define(bucket={}).ok()
    for place, size in itertools.product(["buckets/docs/files", "kv/docs/file"], [1 << 20, 100_000, 10_000]):
        refusal = next(reply for n in range(100) if (reply := editor("PUT", f"{place}/{size}-{n}", os.urandom(size))).status >= 400)
        expect(refusal.status == 507 and "docs" in refusal.text, f"the refusal of {place} does not name the service")
    pushed = api(ADMIN, "PUT", "buckets/payroll/files/more", os.urandom(20_000))
    expect(pushed.status < 300, f"the editor's uploads stop those of payroll with {pushed.status}")


# The first functions run before the service has a stored grant, and the second after.
PARTS = [("functions", try_functions), ("keys", keys.try_all), ("functions", try_functions), ("routes", try_routes)]
PARTS += [("jobs", jobs.do_all), ("shares", try_shares)]

world.start()
sites.plant()
try:
    for name, part in PARTS:
        if name in (sys.argv[4:] or [name]):
            began = time.monotonic()
            part()
            print(f"{name}: {time.monotonic() - began:.0f} s")
finally:
    print(*dict.fromkeys(sites.findings), dict(tried), sep="\n")
sys.exit(bool(sites.findings))
