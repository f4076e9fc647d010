"""The machines on which the manual's commands run.

Each host has its own network, name, /etc and /var/lib, with the package's configuration and the firewall that the manual asks for. Two
scripts stand in for sudo and systemctl. The caller's own network is the internet, with the origin, a resolver and a certificate authority.
"""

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

BINARY, DIR, CERT, KEY, LOGS = map(pathlib.Path, sys.argv[1:6])
HOME = DIR / "home"
PAGE = pathlib.Path("docs/start/three-machines.md").read_text()
SITE = "www.example.org"
INTERNET = "203.0.113.1"
STEPS = re.findall(r"```sh\n# on (\S+)\n(.*?)```", PAGE, re.S)
ADDRESSES = dict(zip(dict.fromkeys(name for name, _ in STEPS), re.findall(rf"^{SITE}\. .* A +(\S+)$", PAGE, re.M), strict=True))
PORTS = re.findall(r"^\| (\d+) \| ([A-Z, ]+) \| (anywhere|the nodes) \|", PAGE, re.M)
ENVIRONMENT = {"PATH": "/run/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(HOME), "SSL_CERT_FILE": f"{DIR}/ca.pem"}
TIMEOUT_S = 120

SYSTEMCTL = f"""#!/bin/bash
if [[ $* == "set-property starling MemoryMax="* ]]; then
    # The node reads this limit, but nothing enforces it.
    mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory || exit 1
    numfmt --from=iec "${{3#*=}}" | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes
    exit
fi
[ "$*" = "restart starling" ] || exit 1
if read -r pid 2>/dev/null </run/node.pid; then
    kill "$pid"
    while grep -qs '^State:.[^Z]' "/proc/$pid/status"; do sleep 0.05; done
fi
: >/run/node.out
cd /var/lib/starling
STARLING_ACME_DIRECTORY=$([ -e mesh/member.toml -a -e {DIR}/pebble.json ] && echo https://ca.example.org:14000/dir)
[ -z "$STARLING_ACME_DIRECTORY" ] || export STARLING_ACME_DIRECTORY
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
    access-control: 203.0.113.0/24 allow
auth-zone:
    name: "."
    zonefile: "{DIR}/root.zone"
    for-downstream: no
"""

ROUTER = f"""router id {INTERNET};
protocol device {{ }}
protocol kernel {{ ipv4 {{ export all; }}; }}
protocol bgp {{ local as 64500; neighbor {ADDRESSES["lon-1"]} as 64512; passive; ipv4 {{ import all; export none; }}; }}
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
        (etc / "nsswitch.conf").write_text("hosts: files dns\n")
        (etc / "resolv.conf").write_text(f"nameserver {INTERNET}\n")
        (etc / "passwd").write_text(f"starling:x:990:990::/:\nops:x:1000:1000::{HOME}:\n")
        (etc / "group").write_text("starling:x:990:\n")
        (DIR / "systemctl").write_text(SYSTEMCTL)
        sources = {"anywhere": "", "the nodes": f"ip saddr {{ {', '.join(ADDRESSES.values())} }}"}
        rules = [f"{sources[source]} {one.lower()} dport {port} accept" for port, all, source in PORTS for one in all.split(", ")]
        shell(
            f"""hostname {name}
            ip link set lo up && ip link set eth0 up && ip address add {address}/24 dev eth0 && ip route add default via {INTERNET}
            nft 'table inet firewall {{ chain input {{ type filter hook input priority 0; policy drop;
                iif lo accept; meta l4proto tcp ct state established accept; udp sport 53 accept; {"; ".join(rules)}; }}; }}'
            mount -t tmpfs none /run && mkdir -p /run/bin /run/systemd/system && touch /run/bin/starling
            mount --bind '{BINARY}' /run/bin/starling
            install {DIR}/systemctl /run/bin
            printf '#!/bin/sh\\nexec "$@"' >/run/bin/sudo && chmod +x /run/bin/sudo
            mount -t tmpfs none /var/lib && install -d -o 990 -g 990 -m 750 /var/lib/starling
            chgrp 990 {etc}/starling && chmod 750 {etc}/starling && mount --bind {etc} /etc
            install -d -o 1000 {HOME}""",
            self.enter,
        )
        subprocess.Popen([*self.enter, sys.executable, "-c", LOCAL_RESOLVER], stdout=subprocess.PIPE).stdout.readline()

    def attempt(self, command):
        """Returns the exit code and both outputs. The directory and the variables last until the next command."""
        user = [] if command.startswith("sudo ") else ["setpriv", "--reuid=1000", "--regid=1000", "--clear-groups"]
        save = "trap 'export -p >~/.state' EXIT" if user else ""
        script = f'cd; [ ! -e .state ] || . ./.state; cd "$PWD"; set -a; {save}\n{command}'
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run([*self.enter, *user, "bash", "-ec", script], env=ENVIRONMENT, errors="replace", timeout=TIMEOUT_S, **streams)
        print(f"$ {command}\n{done.stdout}", flush=True)
        return done.returncode, done.stdout

    def run(self, command):
        code, output = self.attempt(command)
        assert code == 0, f"`{command}` exits with {code}"
        return output


def start(*command, **variables):
    log = open(LOGS / f"{command[0]}.log", "w")
    path = {"PATH": f"{os.environ['PATH']}:{os.getcwd()}/target/tools/bin:{ENVIRONMENT['PATH']}"}
    subprocess.Popen(command, env=path | variables, stdout=log, stderr=log)


def await_port(port):
    until(f"port {port} is open", lambda: socket.create_connection((INTERNET, port))).close()


def start_internet():
    # Without an address of its own, a bridge changes it as hosts arrive.
    shell(f"ip link set lo up; ip link add name internet address 02:00:00:00:00:01 up type bridge; ip address add {INTERNET}/24 dev internet")


def start_origin(handler):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(CERT, KEY)
    origin = http.server.ThreadingHTTPServer((INTERNET, 443), handler)
    origin.socket = tls.wrap_socket(origin.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=origin.serve_forever, daemon=True).start()


def start_resolver(records):
    (DIR / "root.zone").write_text("\n".join([". 60 IN SOA root. root. 1 60 60 60 60", ". 60 IN NS root.", *records, ""]))
    (DIR / "unbound.conf").write_text(UNBOUND)
    start("unbound", "-d", "-c", DIR / "unbound.conf")
    await_port(53)


def start_router():
    shell("echo 1 >/proc/sys/net/ipv4/ip_forward")
    (DIR / "bird.conf").write_text(ROUTER)
    start("bird", "-f", "-c", DIR / "bird.conf", "-s", DIR / "bird.sock")


def records_in(text):
    return re.findall(r"^\S+ \d+ IN .*", text, re.M)


def start_authority(resolver):
    """Returns its root certificate, which curl and the nodes trust from now on."""
    pebble = {"listenAddress": f"{INTERNET}:14000", "managementListenAddress": f"{INTERNET}:15000", "httpPort": 80, "tlsPort": 443}
    (DIR / "pebble.json").write_text(json.dumps({"pebble": pebble | {"certificate": str(CERT), "privateKey": str(KEY)}}))
    start("pebble", f"-dnsserver={resolver}", f"-config={DIR}/pebble.json", PEBBLE_VA_NOSLEEP="1")
    root = until("the authority answers", lambda: get((INTERNET, 15000), "ca.example.org", "/roots/0"))
    with open(DIR / "ca.pem", "a") as trusted:
        trusted.write(root)
    return root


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
