"""Two nodes and the servers around them, in network namespaces that have no way out.

Nodes treat the ranges for documentation as private, so the machines here have addresses from a public range.
"""

import contextlib
import ctypes
import http.client
import http.server
import json
import os
import pathlib
import socket
import socketserver
import subprocess
import sys
import threading
import time
import urllib.parse
from typing import NamedTuple

BINARY = os.path.abspath(sys.argv[1])
DIR = pathlib.Path(sys.argv[2])
LOGS = pathlib.Path(sys.argv[3])
ADMIN = "the-token-of-the-administrator"
CANARY = "CANARY"
NODES = ["11.0.0.1", "11.0.0.2"]
VISITOR = "11.0.0.9"
OWN = "11.0.0.10"
PAYROLL = "11.0.0.11"
BYSTANDER = "11.0.0.12"
PRIVATE = "10.0.0.20"
EXPORTER_PORT = 22002
CLONE_NEWNET = 0x40000000

NODE_FILE = f"""
buckets.disk_bytes_max = "8MiB"
mesh.secret_file = "cluster.secret"
[[admin.tokens]]
name = "root"
token = "{ADMIN}"
scopes = ["admin"]
"""

# The name of a server for each connection that a canary got, and the head of each request that another server got.
touched = []
received = []
names = {"localhost": "127.0.0.1", "hr-origin.test": PAYROLL, "alias.test": PAYROLL}


class Reply(NamedTuple):
    status: int
    text: str
    head: str

    def json(self):
        return json.loads(self.ok().text)

    def ok(self):
        assert self.status < 300, self
        return self


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def setup(self):
        super().setup()
        if self.server.canary:
            touched.append(self.server.canary)

    def do_GET(self):
        received.append((self.server.server_address[0], self.headers))
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        # The editor's origin also has a site of the other service.
        is_secret = self.server.canary or self.headers["host"] in ("payroll.example.test", "inner.test")
        body = CANARY if is_secret else query.get("body", self.server.server_address[0])
        self.send_response(302 if "to" in query and not is_secret else 200)
        self.send_header("location", query.get("to", "/"))
        self.send_header("content-type", "text/html")
        self.send_header("cache-control", "max-age=3600" if self.path == "/cached" else "no-store")
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, address, port=80, canary=None):
        super().__init__((address, port), Handler)
        self.canary = canary
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


def run(command):
    return subprocess.run(command.split(), check=True, cwd=DIR, stdout=subprocess.PIPE, text=True).stdout


def starling(command, token=ADMIN):
    return run(f"{BINARY} {command} --admin http://{NODES[0]}:9000 --token {token}")


def spawn(name, command):
    with open(LOGS / f"{name}.log", "w") as log:
        subprocess.Popen([BINARY, *command.split()], cwd=DIR, stdout=log, stderr=log, env={})


def request(address, method, target, headers, body=None):
    connection = http.client.HTTPConnection(*address, timeout=60, source_address=(VISITOR, 0))
    with contextlib.closing(connection):
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        return Reply(response.status, response.read().decode(errors="replace"), str(response.headers))


def api(token, method, path, body=None):
    headers = {"authorization": f"Bearer {token}", "content-type": "application/octet-stream"}
    if isinstance(body, dict):
        headers["content-type"] = "application/json"
        body = json.dumps(body)
    return request((NODES[0], 9000), method, f"/v1/{path}", headers, body)


def visit(target, host="docs.example.test", node=NODES[0], **headers):
    return request((node, 80), "GET", target, {"host": host, **headers})


def until(what, holds):
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError):
            if holds():
                return
        time.sleep(0.1)
    raise TimeoutError(what)


def point(name, address):
    """Changes DNS for all machines. The file keeps its length, so that no node reads it empty."""
    names[name] = address
    with open(DIR / "hosts", "r+") as hosts:
        hosts.write("".join(f"{address:<16}{name}\n" for name, address in names.items()))


def certificate(*hosts):
    run("openssl ecparam -name prime256v1 -genkey -noout -out key.pem")
    alternatives = ",".join(f"DNS:{host}" for host in hosts)
    chain = run(f"openssl req -x509 -key key.pem -subj /CN=test -addext subjectAltName={alternatives}")
    return chain + (DIR / "key.pem").read_text()


@contextlib.contextmanager
def new_machine(number, address):
    """Sockets and processes that are made meanwhile belong to a new machine on the bridge."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as home:
        assert libc.unshare(CLONE_NEWNET) == 0
        run(f"ip link add eth0 type veth peer name node{number} netns /proc/1/fd/{home.fileno()}")
        for command in ["link set lo up", "link set eth0 up", f"addr add {address}/24 dev eth0", f"route add {PRIVATE} dev eth0"]:
            run(f"ip {command}")
        yield
        assert libc.setns(home.fileno(), CLONE_NEWNET) == 0
    run(f"ip link set node{number} master lan up")


def start():
    assert os.getpid() == 1 and not run("ip route"), "run this in namespaces of its own, as mod.rs does"
    socket.setdefaulttimeout(60)
    for name, text in [("hosts", ""), ("resolv.conf", "nameserver 127.0.0.1\n")]:
        (DIR / name).write_text(text)
        run(f"mount --bind {name} /etc/{name}")
    point("new.test", BYSTANDER)
    for command in ["link set lo up", "link add lan address 02:00:00:00:00:01 type bridge", "link set lan up"]:
        run(f"ip {command}")
    for address in [VISITOR, OWN, PAYROLL, BYSTANDER, PRIVATE]:
        run(f"ip addr add {address}/24 dev lan")
    Server(OWN)
    Server(BYSTANDER)
    Server(PAYROLL, canary="the other site's origin")
    Server(PAYROLL, 8080, canary="the other site's origin")
    Server(PRIVATE, canary="a private server")
    Server("127.0.0.1", 3000, canary="the other site's connector")

    (DIR / "node.toml").write_text(NODE_FILE)
    (DIR / "node.pem").write_text(certificate("node.test"))
    (DIR / "secret").write_text(f"{CANARY}-in-a-file-of-the-node")
    run(f"{BINARY} cluster init")
    for number, address in enumerate(NODES):
        with new_machine(number, address):
            Server("0.0.0.0", EXPORTER_PORT, canary="a node's port")
            # Each node is a region, so it asks origins itself.
            spawn(
                f"node-{number}",
                f"node --config node.toml --name n{number} --region r{number} --pop p{number} --region-expect 1 --data n{number} "
                f"--http {address}:80 --https {address}:443 --cert node.pem --key node.pem --admin {address}:9000 "
                f"--mesh {address}:7000 --peer {NODES[0]}:7000 --cluster-key cluster.key --disk 256MiB",
            )
    until("the nodes are ready", lambda: all(request((node, 9000), "GET", "/readyz", {}).status == 200 for node in NODES))
