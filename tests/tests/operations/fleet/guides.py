"""Runs each guide from top to bottom in namespaces of its own, and compares the output that it shows.

Unless a table below says otherwise, a guide begins with a mesh of the node lon-1, a certificate, and the service of `SITE_FILE`.
A fence runs there, or where its first line says, as in `# on ams-1`. STARLING_GUIDES selects pages by a regular expression.
"""

import pathlib
import re
import shutil
import sys

import machines
import transcript
from machines import ADDRESSES, CERT, DIR, INTERNET, KEY, SITE
from origin import FILES, Origin
from reader import (
    CREATE,
    SET_CERTIFICATE,
    SITE_FILE,
    check_mentions,
    follow_each,
    host,
    run,
    write_files,
)

# The slowest come first. page.py follows three-machines.md.
GUIDES = {
    f"{folder}/{page.stem}": page.read_text()
    for folder in ["network", "operate", "features", "start", "site"]
    for page in sorted(pathlib.Path("docs", folder).glob("*.md"))
    if page.stem != "three-machines"
}

# The beginnings of the commands that cannot run here. Each must occur in its guide.
NOT_RUN = {
    # These need a release's files, a package mirror or systemd.
    "start/install": ["sudo curl ", "sudo apt update ", "tar --extract ", "sudo install "],
    "features/protection": ["sudo apt install "],
    # These need a framework's project, and the second does not end.
    "features/functions": ["npm install ", "starling functions dev"],
    # These need Docker or Kubernetes. `operations::containers` tests the Compose file and the chart.
    "operate/containers": ["STARLING_ORIGIN=", "docker compose ", "helm install ", "kubectl exec "],
}

# The guide tells its reader to wait for what these commands show. All others get one attempt.
AWAITED = {
    "start/one-machine": ["starling certificates"],
    "features/domains": ["starling certificates"],
    "network/anycast": ["starling routes", "curl "],
    "network/several-cdns": ["starling certificates", "starling steering"],
}

USUAL = [CREATE, SET_CERTIFICATE, "starling services set site site.toml"]
BEGINNINGS = {
    "start/install": ["sudo systemctl restart starling"],
    "start/one-machine": ["sudo systemctl restart starling"],
    "site/moving": [CREATE],
    "features/domains": [f"{CREATE} --acme-email ops@example.org"],
    "features/protection": [*USUAL, f"sudo cp -r {DIR}/modsecurity /etc"],
    "operate/access": [f"{CREATE} --acme-email ops@example.org", USUAL[-1]],
    "operate/recovery": [*USUAL, "sudo cp /var/lib/starling/mesh/cluster.{key,secret} ."],
    "network/several-cdns": [f"{CREATE} --acme-email ops@example.org"],
    "network/planning": [],
}
# In these guides, the site's name still leads to another server.
NOT_MOVED = ["site/moving", "network/several-cdns"]


def start_nginx(lines):
    temporary = "".join(f"{use}_temp_path {DIR}/{use};" for use in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    server = f"listen 443 ssl; ssl_certificate {CERT}; ssl_certificate_key {KEY}; location / {{ return 200; }} {lines}"
    (DIR / "nginx.conf").write_text(f"daemon off; pid {DIR}/nginx.pid; events {{}} http {{ access_log off; {temporary} server {{ {server} }} }}")
    machines.start("nginx", "-e", "stderr", "-c", DIR / "nginx.conf")
    machines.await_port(443)


def start_servers(name):
    page, node = GUIDES[name], ADDRESSES["lon-1"]
    machines.start_internet()
    if lines := dict(transcript.fences(page)).get("nginx"):
        start_nginx(lines)
    else:
        machines.start_origin(Origin)
    names = {"": node, "*.": node, "www.": INTERNET if name in NOT_MOVED else node} | dict.fromkeys(["hooks.", "logs.", "old."], INTERNET)
    published = [record for record in machines.records_in(page) if not record.startswith(SITE)]
    machines.start_resolver([f"{label}example.org. 60 IN A {address}" for label, address in names.items()] + published)
    if "starling certificates" in AWAITED.get(name, []) or "starling dashboard publish" in page:
        machines.start_authority(f"{INTERNET}:53")
    if name == "features/protection":
        shutil.copytree("/etc/modsecurity", DIR / "modsecurity")
    if name == "network/anycast":
        machines.start_router()


def follow(name):
    check_mentions(transcript.mentions(GUIDES[name]))
    steps = [
        ((re.findall(r"\A# on (.+)", body) or ["lon-1"])[0], command, shown)
        for language, body in transcript.fences(GUIDES[name])
        if language != "nginx"
        for command, shown in transcript.commands(language, body)
    ]
    for beginning in NOT_RUN.get(name, []):
        rest = [step for step in steps if not step[1].startswith(beginning)]
        assert rest != steps, f"NOT_RUN lists `{beginning}`, which the guide lacks"
        steps = rest
    if not steps:
        return
    start_servers(name)
    first, values = host("lon-1"), {}
    write_files(FILES | {"site.toml": SITE_FILE})
    for command in BEGINNINGS.get(name, USUAL):
        first.run(command)
    awaited = tuple(AWAITED.get(name, []))
    wrong = [f"$ {command}\n{shown}" for place, command, shown in steps if not run(place, command, shown, command.startswith(awaited), values)]
    assert not wrong, "these commands fail, or do not print this:\n" + "\n".join(wrong)


def main():
    for shown, output in [("HTTP/2 200", "HTTP/2 403"), ("a\nb", "b\na"), ("a\na", "a"), ("hit; ttl=600", "hit; ttl=6000"), ("a…c", "a\nc")]:
        assert transcript.compare(shown, output) is None and transcript.compare(shown, shown) is not None, shown
    follow_each(GUIDES)


if sys.argv[6:]:
    follow(sys.argv[6])
else:
    main()
