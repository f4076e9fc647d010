"""Editors save articles while the firewall detects, and a scanner probes. With the suggested exclusions it blocks only attacks."""

import html
import json
import os
import re
import subprocess

from common import HOME, NODES, ORIGIN_PORT, SITE, Visitor, until
from wiki import PASSWORD, call, log_in, maintain, running

ARTICLES = [
    "The '''common starling''' lives in flocks.<ref>Feare, ''The Starling'', 1984.</ref>\n== Notes ==\n<references />",
    '{| class="wikitable" style="width: 50%"\n! Species !! Length\n|-\n| Rosy starling || 21 cm\n|}',
    '<div style="float: right">[[File:Flock.jpg|thumb|A flock]]</div>\nSee [https://example.org/birds?id=1 the atlas].',
    "Count the rings:\n<pre>\nSELECT species, count(*) FROM rings UNION SELECT name, 0 FROM birds;\n</pre>",
    "Import the survey:\n<pre>\ncd ../data; cat rings.csv | grep starling > /tmp/found\n</pre>",
    'Embed the map with <nowiki><script src="map.js"></script></nowiki>, or print it with <code><?php echo $map; ?></code>.',
]
INJECTION = "1' or '1'='1"


def starling(*arguments: str) -> str:
    command = [os.environ["STARLING"], *arguments, "--admin", os.environ["ADMIN"]]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def set_mode(mode: str) -> None:
    definition = HOME / "wiki.toml"
    definition.write_text(
        f"hosts = ['site.test']\norigins = ['http://127.0.0.1:{ORIGIN_PORT}']\npreset = 'mediawiki'\n"
        f"response_headers = [{{ set = 'x-mode', value = '{mode}' }}]\n[waf]\nrules = 'crs'\nmode = '{mode}'\n"
    )
    starling("services", "set", "site", str(definition))
    for node in NODES:
        until(f"{node} has the mode", lambda: Visitor().get(node, "/load.php").headers.get("x-mode") == mode)


def visitor_at(address: str) -> Visitor:
    visitor = Visitor()
    visitor.session.headers.update({"x-forwarded-for": address, "user-agent": "Mozilla/5.0 (X11; Linux x86_64) Firefox/128.0"})
    return visitor


def save(editor: Visitor, node: str, title: str, text: str, summary: str = "Expand the article") -> int:
    """Fills in the edit form, as a browser does, and returns the status."""
    target = f"/index.php?title={title}&action=edit"
    form = editor.get(node, target).text.split('id="editform"')[1].split("</form>")[0]
    inputs = [dict(re.findall(r"""(\w+)=["']([^"']*)["']""", tag)) for tag in re.findall(r"<input[^>]*>", form)]
    fields = {one["name"]: html.unescape(one.get("value", "")) for one in inputs if one.get("type") == "hidden"}
    fields |= {"wpTextbox1": text, "wpSummary": summary, "wpSave": "Save page"}
    options = {"files": {name: (None, value) for name, value in fields.items()}, "headers": {"referer": SITE + target}}
    return editor.send(node, "POST", target.replace("=edit", "=submit"), allow_redirects=False, **options).status_code


def write_all(editors: list[Visitor], series: str) -> None:
    for number, text in enumerate(ARTICLES):
        for at, (editor, node) in enumerate(zip(editors, NODES)):
            title = f"{series}_{number}_{at}"
            if number % 3 == at:
                answer = call(editor, node, "edit", ("csrf", "token"), title=f"{title}_draft", text=text)
                assert answer["edit"]["result"] == "Success", answer
            assert save(editor, node, title, text) == 302, text
            assert editor.get(node, f"/index.php?title={title}&action=raw").text == text


with running():
    maintain("createAndPromote.php", "Carol", PASSWORD)
    starling("waf", "rules", "set", "crs", os.environ["CRS"])
    set_mode("detect")
    editors = [log_in(name, visitor_at(f"192.0.2.{at}")) for at, name in enumerate(["Alice", "Bobby", "Carol"])]
    write_all(editors, "Detected")
    for editor, node in zip(editors, NODES):
        call(editor, node, "edit", ("csrf", "token"), title="Sandbox", text=ARTICLES[-1])
    for at, node in enumerate(NODES):
        scanner = visitor_at(f"198.51.100.{at}")
        scanner.get(node, "/index.php?title=Special:UserLogin")
        for probe in [INJECTION, "<script>alert(1)</script>", "../../etc/passwd"]:
            scanner.get(node, "/index.php", params={"search": probe})

    found = json.loads(starling("waf", "suggest", "--json"))
    print(starling("waf", "suggest", "--apply"))
    places = {(one["exclusion"]["path"], one["exclusion"].get("parameter")) for one in found["suggestions"]}
    assert places == {("/index.php", "wpTextbox1"), ("/api.php", "text")}, places
    assert found["freed"] >= 12 and found["left"] == {"the client behaves like a scanner": 9}, found

    set_mode("block")
    write_all(editors, "Blocking")
    for editor, node in zip(editors, NODES):
        assert save(editor, node, "Attacked", ARTICLES[3], summary=INJECTION) == 403
        assert editor.get(node, "/index.php", params={"search": INJECTION}).status_code == 403
        assert editor.send(node, "POST", "/load.php", data={"wpTextbox1": ARTICLES[3]}).status_code == 403
