"""Follows docs/start/three-machines.md, whose ports, DNS records and commands it reads from the page.

Each host has its own network, name, /etc and /var/lib, with the package's configuration and a running node. Two scripts stand in
for sudo and systemctl. The script's own network is the internet, with the origin, a resolver and a certificate authority.
"""

import collections
import gzip
import http.client
import http.server
import json
import os
import pathlib
import re
import socket
import ssl
import subprocess
import sys
import threading
import time

BINARY, DIR, CERT, KEY, LOGS = map(pathlib.Path, sys.argv[1:])
PAGE = pathlib.Path("docs/start/three-machines.md").read_text()
SITE = "www.example.org"
INTERNET = "203.0.113.1"
STEPS = re.findall(r"```sh\n# on (\S+)\n(.*?)```", PAGE, re.S)
ADDRESSES = dict(zip(dict.fromkeys(name for name, _ in STEPS), re.findall(rf"^{SITE}\. .* A +(\S+)$", PAGE, re.M), strict=True))
PORTS = re.findall(r"^\| (\d+) \| ([A-Z, ]+) \| (anywhere|the nodes) \|", PAGE, re.M)
ENVIRONMENT = {"PATH": "/run/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
TIMEOUT_S = 120

SYSTEMCTL = f"""#!/bin/bash
[ "$*" = "restart starling" ] || exit 1
if read -r pid 2>/dev/null </run/node.pid; then
    kill "$pid"
    while grep -qs '^State:.[^Z]' "/proc/$pid/status"; do sleep 0.05; done
fi
: >/run/node.out
cd /var/lib/starling
SSL_CERT_FILE=/run/ca.pem STARLING_ACME_DIRECTORY=$([ -e mesh/member.toml ] && echo https://ca.example.org:14000/dir)
export SSL_CERT_FILE ${{STARLING_ACME_DIRECTORY:+STARLING_ACME_DIRECTORY}}
setpriv --reuid 990 --regid 990 --clear-groups --inh-caps +net_bind_service --ambient-caps +net_bind_service \\
    starling node --config /etc/starling/node.toml </dev/null >>/run/node.out 2>>"{LOGS}/$(hostname).log" &
echo $! >/run/node.pid
until grep -qx ready /run/node.out; do kill -0 $! || exit 1; sleep 0.05; done
"""

# The sockets of systemd-resolved.
LOCAL_RESOLVER = """import signal, socket
tcp, udp = socket.create_server(("127.0.0.53", 53)), socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("127.0.0.53", 53))
print(flush=True)
signal.pause()
"""

UNBOUND = f"""server:
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    do-ip6: no
    module-config: "subnetcache iterator"
    send-client-subnet: 203.0.113.0/24
    client-subnet-always-forward: yes
    interface: {INTERNET}
    access-control: {INTERNET}/32 allow
auth-zone:
    name: "."
    zonefile: "{DIR}/root.zone"
    for-downstream: no
"""


def until(what, attempt):
    """Returns the first result of `attempt` that is true. A refused connection counts as false."""
    deadline, last = time.monotonic() + TIMEOUT_S, None
    while time.monotonic() < deadline:
        try:
            if last := attempt():
                return last
        except OSError as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"not yet: {what}: {last}")


def shell(script, prefix=()):
    done = subprocess.run([*prefix, "bash", "-ec", script], env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


class Host:
    def __init__(self, name, address):
        holder = ["unshare", "--net", "--mount", "--uts", "sh", "-c", "echo; exec sleep infinity"]
        process = subprocess.Popen(holder, stdout=subprocess.PIPE)
        process.stdout.readline()
        self.enter = ["nsenter", f"--target={process.pid}", "--net", "--mount", "--uts"]
        shell(f"ip link add name {name} master internet up type veth peer name eth0 netns {process.pid}")
        etc = DIR / name
        (etc / "starling").mkdir(parents=True)
        etc.chmod(0o755)
        # The operator of the last host has changed the package's file, so it is not replaced.
        packaged = pathlib.Path("node/packaging/node.toml").read_text()
        (etc / "starling/node.toml").write_text(packaged.replace('"25%"', '"1GiB"') if name == "fra-1" else packaged)
        (etc / "hosts").write_text(f"127.0.0.1 localhost\n{INTERNET} ca.example.org origin.example.org\n")
        (etc / "nsswitch.conf").write_text("hosts: files\n")
        (DIR / "systemctl").write_text(SYSTEMCTL)
        sources = {"anywhere": "", "the nodes": f"ip saddr {{ {', '.join(ADDRESSES.values())} }}"}
        rules = [f"{sources[source]} {one.lower()} dport {port} accept" for port, all, source in PORTS for one in all.split(", ")]
        shell(
            f"""hostname {name}
            ip link set lo up && ip link set eth0 up && ip address add {address}/24 dev eth0 && ip route add default via {INTERNET}
            nft 'table inet firewall {{ chain input {{ type filter hook input priority 0; policy drop;
                iif lo accept; meta l4proto tcp ct state established accept; {"; ".join(rules)}; }}; }}'
            mount -t tmpfs none /run && mkdir -p /run/bin /run/systemd/system && touch /run/bin/starling
            mount --bind '{BINARY}' /run/bin/starling
            install {DIR}/systemctl /run/bin && install -m 644 {DIR}/ca.pem /run
            printf '#!/bin/sh\\nexec "$@"' >/run/bin/sudo && chmod +x /run/bin/sudo
            mount -t tmpfs none /var/lib && install -d -o 990 -g 990 -m 750 /var/lib/starling
            chgrp 990 {etc}/starling && chmod 750 {etc}/starling && mount --bind {etc} /etc
            systemctl restart starling""",
            self.enter,
        )
        subprocess.Popen([*self.enter, sys.executable, "-c", LOCAL_RESOLVER], stdout=subprocess.PIPE).stdout.readline()

    def run(self, command):
        user = [] if command.startswith("sudo ") else ["setpriv", "--reuid=1000", "--regid=1000", "--clear-groups"]
        output = shell(command, self.enter + user)
        print(f"$ {command}\n{output}", flush=True)
        return output


class Origin(http.server.BaseHTTPRequestHandler):
    version = b"first"

    def do_GET(self):
        body = gzip.compress((DIR / "city.mmdb").read_bytes()) if self.path == "/city.mmdb.gz" else Origin.version
        self.send_response(200 if self.headers["host"] == "origin.example.org" else 421)
        self.send_header("cache-control", "max-age=3600")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def start_internet():
    shell(f"ip link set lo up; ip link add name internet up type bridge; ip address add {INTERNET}/24 dev internet")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(CERT, KEY)
    origin = http.server.ThreadingHTTPServer((INTERNET, 443), Origin)
    origin.socket = tls.wrap_socket(origin.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=origin.serve_forever, daemon=True).start()

    pebble = {"listenAddress": f"{INTERNET}:14000", "managementListenAddress": f"{INTERNET}:15000", "httpPort": 80, "tlsPort": 443}
    (DIR / "pebble.json").write_text(json.dumps({"pebble": pebble | {"certificate": str(CERT), "privateKey": str(KEY)}}))
    for command in [
        ["pebble-challtestsrv", "-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6=", "-dns01=127.0.0.1:8053", "-management=127.0.0.1:8055"],
        ["pebble", "-dnsserver=127.0.0.1:8053", f"-config={DIR}/pebble.json"],
    ]:
        log = open(LOGS / f"{command[0]}.log", "w")
        subprocess.Popen(command, env=os.environ | {"PEBBLE_VA_NOSLEEP": "1"}, stdout=log, stderr=log)

    def add_records():
        resolver = http.client.HTTPConnection("127.0.0.1", 8055)
        resolver.request("POST", "/add-a", json.dumps({"host": f"{SITE}.", "addresses": list(ADDRESSES.values())}))
        return resolver.getresponse().status == 200

    until("the resolver has the records", add_records)
    return until("the authority answers", lambda: get((INTERNET, 15000), "ca.example.org", "/roots/0"))


def get(address, name, path, root=None):
    tls = ssl.create_default_context(cadata=root)
    if root is None:
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPConnection(name)
    connection.sock = tls.wrap_socket(socket.create_connection(address, 30), server_hostname=name)
    connection.request("GET", path)
    response = connection.getresponse()
    assert response.status == 200, response.getheaders()
    return response.read().decode()


def visit_by_dns(printed, root):
    """Publishes the records that the command has printed, and visits the site through a resolver."""
    records = [". 60 IN SOA root. root. 1 60 60 60 60", ". 60 IN NS root.", *re.findall(r"^\S+ \d+ IN .*", printed, re.M), ""]
    files = {"root.zone": "\n".join(records), "unbound.conf": UNBOUND, "resolv.conf": f"nameserver {INTERNET}\n", "root.pem": root}
    for name, text in files.items():
        (DIR / name).write_text(text)
    subprocess.Popen(["unbound", "-d", "-c", DIR / "unbound.conf"], env=ENVIRONMENT, stderr=open(LOGS / "unbound.log", "w"))
    until("the resolver listens", lambda: socket.create_connection((INTERNET, 53))).close()
    for number, nearest in enumerate(ADDRESSES.values()):
        # A PoP sheds visitors for a while if the machine has stalled.
        query = f"dig @{INTERNET} +short +subnet=198.18.{number}.0/24 {SITE}"
        until(f"network {number} gets {nearest}", lambda: shell(query).split()[1:] == [nearest])
    [command] = re.findall(r"# from anywhere\n(.*)", PAGE)
    visit = f"mount --bind {DIR}/resolv.conf /etc/resolv.conf; CURL_CA_BUNDLE={DIR}/root.pem {command}"
    hit = re.compile(r"^cache-status: (?=.*hit)(.*, )?ams-1[^,\n]*$", re.M | re.I)
    until("the visitor gets a hit from ams-1", lambda: hit.search(shell(visit, ["unshare", "--mount"])))


def main():
    root = start_internet()
    hosts = {name: Host(name, address) for name, address in ADDRESSES.items()}
    commands = [(name, command) for name, block in STEPS for command in re.findall(r".*<<'EOF'\n(?s:.*?)\nEOF|.+", block)]
    dns_host, enable_dns = commands.pop()
    assert len(hosts) == 3 and max(collections.Counter(name for name, _ in commands).values()) <= 2, commands

    token = None
    for name, command in commands[:-1]:
        output = hosts[name].run(command.replace("TOKEN", str(token)))
        token = output.strip() if " invite" in command else token

    def visit():
        return [get((address, 443), SITE, "/", root) for address in ADDRESSES.values()]

    assert until("all nodes have a certificate", visit) == ["first"] * 3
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
    visit_by_dns(hosts[dns_host].run(enable_dns), root)
    assert processes_and_files() == before and '"1GiB"' in before[2]
    for host in hosts.values():
        until("no node reports a problem", lambda: not json.loads(shell("starling status --json", host.enter))["problems"])


main()
