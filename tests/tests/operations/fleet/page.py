"""Follows docs/start/three-machines.md, whose ports, DNS records and commands it reads from the page."""

import collections
import gzip
import http.client
import http.server
import json
import re

import machines
import transcript
from machines import ADDRESSES, DIR, INTERNET, PAGE, SITE, STEPS, Host, get, shell, until


class Origin(http.server.BaseHTTPRequestHandler):
    version = b"first"

    def do_GET(self):
        body = gzip.compress((DIR / "city.mmdb").read_bytes()) if self.path == "/city.mmdb.gz" else Origin.version
        self.send_response(200 if self.headers["host"] == SITE or self.path == "/city.mmdb.gz" else 421)
        self.send_header("cache-control", "max-age=3600")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def start_internet():
    machines.start_internet()
    machines.start_origin(Origin)
    machines.start("pebble-challtestsrv", "-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6=", "-dns01=127.0.0.1:8053", "-management=127.0.0.1:8055")

    def add_records():
        resolver = http.client.HTTPConnection("127.0.0.1", 8055)
        resolver.request("POST", "/add-a", json.dumps({"host": f"{SITE}.", "addresses": list(ADDRESSES.values())}))
        return resolver.getresponse().status == 200

    until("the resolver has the records", add_records)
    return machines.start_authority("127.0.0.1:8053")


def visit_by_dns(printed):
    """Publishes the records that the command has printed, and visits the site through a resolver."""
    machines.start_resolver(machines.records_in(printed))
    for number, nearest in enumerate(ADDRESSES.values()):
        # A PoP sheds visitors for a while if the machine has stalled.
        query = f"dig @{INTERNET} +short +subnet=198.18.{number}.0/24 {SITE}"
        until(f"network {number} gets {nearest}", lambda: shell(query).split()[1:] == [nearest])
    [command] = re.findall(r"# from anywhere\n(.*)", PAGE)
    visit = f"mount --bind {DIR}/lon-1/resolv.conf /etc/resolv.conf; {command}"
    hit = re.compile(r"^cache-status: (?=.*hit)(.*, )?ams-1[^,\n]*$", re.M | re.I)
    until("the visitor gets a hit from ams-1", lambda: hit.search(shell(visit, ["unshare", "--mount"])))


def main():
    root = start_internet()
    hosts = {name: Host(name, address) for name, address in ADDRESSES.items()}
    for host in hosts.values():
        host.run("sudo systemctl restart starling")
    commands = [(name, command) for name, block in STEPS for command in re.findall(r".*<<'EOF'\n(?s:.*?)\nEOF|.+", block)]
    dns_host, enable_dns = commands.pop()
    assert len(hosts) == 3 and max(collections.Counter(name for name, command in commands if "starling" in command).values()) <= 2, commands

    token = None
    for name, command in commands[:-1]:
        output = hosts[name].run(command.replace("TOKEN", str(token)))
        token = re.search(r"starling-invite-\S+", output)[0] if " invite" in command else token

    def visit():
        return [get((address, 443), SITE, "/", root) for address in ADDRESSES.values()]

    assert until("all nodes have a certificate", visit) == ["first"] * 3
    with open(DIR / "ams-1/hosts", "a") as names:
        names.write(f"{ADDRESSES['lon-1']} {SITE}\n")
    [first_hit] = [body for language, body in transcript.fences(PAGE) if language == "console"]
    for command, shown in transcript.commands("console", first_hit):
        assert transcript.compare(shown, hosts["ams-1"].run(command)) is not None, shown
    Origin.version = b"second"
    assert visit() == ["first"] * 3
    name, purge = commands[-1]
    receipt = hosts[name].run(purge)
    assert "3 of 3 nodes" in receipt and all(name in receipt for name in hosts), receipt
    assert visit() == ["second"] * 3
    assert "127.0.0.1:8000" not in hosts["fra-1"].run("starling services"), "the package's example is not public"
    assert "ops@example.org" in hosts["fra-1"].run("starling settings show acme")

    def processes_and_files():
        return [shell("cat /run/node.pid /etc/starling/node.toml", host.enter) for host in hosts.values()]

    before = processes_and_files()
    visit_by_dns(hosts[dns_host].run(enable_dns))
    assert processes_and_files() == before and '"1GiB"' in before[2]
    for host in hosts.values():
        until("no node reports a problem", lambda: not json.loads(shell("starling status --json", host.enter))["problems"])


main()
