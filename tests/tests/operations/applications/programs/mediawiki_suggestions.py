"""MediaWiki without its preset. Editors write while the firewall detects, and scanners probe. Its suggestions free only the editors."""

import json

from lab import Site, Visitor, until

from . import mediawiki
from .mediawiki import ARTICLES, INJECTION, attack, call, has_status, log_in, save

SERVICE = 'waf = { rules = "crs", mode = "detect", timeout = "1m" }'
NGINX = ""

install = mediawiki.install
start = mediawiki.start
before_service = mediawiki.before_service


def write_all(editors: list[Visitor], series: str) -> None:
    for editor in editors:
        call(editor, "edit", title=f"{series}_{editor.name}", text=ARTICLES[-1])
        for number, text in enumerate(ARTICLES):
            save(editor, f"{series}_{editor.name}_{number}", text)


def play(site: Site, alice: Visitor, bob: Visitor, guest: Visitor) -> None:
    # The other fronts have no firewall.
    if not site.is_mesh:
        return

    editors = [alice, bob, site.visitor("carol")]
    for editor in editors:
        log_in(editor)
    write_all(editors, "Detected")
    for scanner in map(site.visitor, ["scanner-1", "scanner-2", "scanner-3"]):
        for probe in [INJECTION, "<script>alert(1)</script>", "../../etc/passwd"]:
            scanner.get("/index.php", params={"search": probe}, check=has_status(200))

    found = json.loads(site.starling("waf", "suggest", "--json"))
    places = {(one["exclusion"]["path"], one["exclusion"].get("parameter")) for one in found["suggestions"]}
    assert places == {("/index.php", "wpTextbox1"), ("/api.php", "text"), ("/api.php", "password")}, places
    assert found["freed"] >= 12 and found["left"] == {"the client behaves like a scanner": 9}, found
    site.starling("waf", "suggest", "--apply")

    definition = site.front.folder / "site.toml"
    definition.write_text(definition.read_text().replace('"detect"', '"block"'))
    site.starling("services", "set", "site", definition)
    until("all nodes block", site.front.has_converged)
    write_all(editors, "Blocking")
    attack(alice)
