"""What an editor does within the grant, and how an administrator changes it."""

import world
from sites import DOCS, OTHER_HOST, define, editor, expect, has_route, observe
from world import (
    ADMIN,
    BYSTANDER,
    CANARY,
    NODES,
    OWN,
    PAYROLL,
    PRIVATE,
    api,
    certificate,
    starling,
    until,
    visit,
)


def await_page(text):
    until(f"all nodes serve {text}", lambda: all(visit("/", node=node).text == text for node in NODES))


def refusals():
    metrics = world.request((NODES[0], 9000), "GET", "/metrics", {"authorization": f"Bearer {ADMIN}"}).text
    return int(metrics.partition('starling_grant_refusals_total{reason="origin"} ')[2].split()[0])


def grant():
    return editor("GET", "services/docs/grant").json()


def a_name_that_moves_is_judged_at_each_connection():
    cdns = [{"name": "own"}, {"name": "other", "cname": "cdn.test", "url": "URL"}]
    uses = {
        "origin": lambda url: {"origins": [url]},
        "health": lambda url: {"rules": [{"when": 'http.host eq "none"', "origins": [url], "health": {"interval": "1s"}}]},
        "route": lambda url: {"routes": [{"path_prefix": "/", "origins": [url]}]},
        "auth": lambda url: {"rules": [{"forward_auth": {"url": url}}]},
        "steering": lambda url: {"steering": {"cdns": [cdns[0], cdns[1] | {"url": url}], "health": {"interval": "1s"}}},
    }
    for name, keys in uses.items():
        assert "DNS has no address" in define(**keys(f"http://{name}.test")).ok().text
        # An administrator who saves the editor's definition does not vouch for its servers.
        api(ADMIN, "PUT", "services/docs", DOCS | keys(f"http://{name}.test") | {"debug": True}).ok()
        before = refusals()
        world.point(f"{name}.test", PAYROLL)
        until(f"the {name} is judged", lambda before=before: CANARY in visit("/").text or world.touched or refusals() > before)
        observe(f"a moved {name}", editor("GET", "services/docs/check") if name == "origin" else visit("/"))


def an_editor_moves_the_origin_and_keeps_it_beside_a_later_neighbour():
    moved = {"origins": ["http://new.test"]}
    assert define(**moved, request_headers=[{"set": "x-real-ip", "value": "192.0.2.7"}]).status == 403
    define(**moved).ok()
    assert grant()["claims"]["new.test:80"] == [BYSTANDER]
    api(ADMIN, "PUT", "services/late", {"hosts": ["late.test"], "origins": [f"http://{BYSTANDER}"]}).ok()
    await_page(BYSTANDER)
    define().ok()
    await_page(OWN)

    # An administrator ends a claim by removing its server.
    define(**moved).ok()
    api(ADMIN, "PUT", "services/docs", DOCS).ok()
    assert define(**moved).status == 403


def an_administrator_widens_and_narrows_the_grant():
    private = {"origins": [f"http://{PRIVATE}"], "rules": [{"when": "ip.src in $staff", "respond": 403}]}
    assert editor("PUT", "services/docs/grant", {"servers": [PRIVATE]}).status == 403
    for mistake in [{"servers": ["https://a.test"]}, {"domains": ["*"]}, {"shares": {"bytes": 1}}]:
        assert api(ADMIN, "PUT", "services/docs/grant", mistake).status == 422
    starling("grants add docs --server 10.0.0.0/8 --list staff --domain *.example.test")
    define(**private, hosts=[*DOCS["hosts"], "login.example.test"]).ok()
    await_page(CANARY)
    starling("grants remove docs --server 10.0.0.0/8")
    until("kept connections end", lambda: all(visit("/", node=node).status == 502 for node in NODES))
    assert "servers -10.0.0.0/8" in editor("GET", "audit").text

    # What an administrator defines needs no further step, and leaves the grant with the definition.
    define().ok()
    api(ADMIN, "PUT", "services/docs", DOCS | private).ok()
    await_page(CANARY)
    api(ADMIN, "PUT", "services/docs", DOCS).ok()
    assert editor("POST", "services/docs/rollback", {}).status == 403
    world.touched.clear()


def a_granted_name_keeps_the_check_of_its_certificate():
    secure = {"origins": ["https://granted.test"]}
    api(ADMIN, "PUT", "services/docs", DOCS | secure).ok()
    assert "tls_verify" in (refusal := define(**secure, origin={"tls_verify": False})).text and refusal.status == 403
    api(ADMIN, "PUT", "services/docs", DOCS).ok()


def a_site_cannot_pass_for_the_dashboard():
    define(origins=[f"http://{OWN}", {"url": "http://starling-admin.invalid", "priority": 1}]).ok()
    assert not editor("GET", "services/docs").json()["is_dashboard"]
    define().ok()


def an_editor_runs_the_site():
    own = certificate("docs.example.test")
    editor("PUT", "certificates/docs", own).ok()
    assert [one["name"] for one in editor("GET", "certificates").json()["certificates"]] == ["docs"]
    for hosts in [["docs.example.test", OTHER_HOST], ["*.example.test"], ["elsewhere.test"]]:
        assert editor("PUT", "certificates/docs.1", certificate(*hosts)).status == 403
    assert editor("PUT", "certificates/payroll", own).status == 403
    editor("DELETE", "certificates/docs").ok()

    url = "http://docs.example.test/cached"
    assert editor("POST", "warm", {"urls": [url]}).json()["results"][0]["status"] == 200
    assert editor("POST", "warm", {"urls": [url, f"http://{OTHER_HOST}/"]}).status == 403
    assert editor("POST", "rules/explain", {"url": url}).json()["service"] == "docs"
    token = editor("POST", "tokens", {"name": "purger", "scopes": ["purge"], "services": ["docs"]}).json()["token"]
    api(token, "POST", "purge", {"urls": [url]}).ok()
    assert {entry["service"] for entry in editor("GET", "audit").json()["entries"]} == {"docs"}


def a_grant_is_in_a_backup_and_ends_with_its_service():
    starling("grants share late monthly_bytes_max=1GiB")
    assert api(ADMIN, "GET", "services/late/grant").json()["shares"] == {"monthly_bytes_max": 1 << 30}
    assert "grant/late" in api(ADMIN, "GET", "backup").text
    api(ADMIN, "DELETE", "services/late").ok()
    assert api(ADMIN, "GET", "services/late/grant").status == 404


def do_all():
    if not has_route("/v1/services/{name}/grant"):
        expect(False, "the node has no grants")
        return
    a_name_that_moves_is_judged_at_each_connection()
    an_editor_moves_the_origin_and_keeps_it_beside_a_later_neighbour()
    an_administrator_widens_and_narrows_the_grant()
    a_granted_name_keeps_the_check_of_its_certificate()
    a_site_cannot_pass_for_the_dashboard()
    an_editor_runs_the_site()
    a_grant_is_in_a_backup_and_ends_with_its_service()
