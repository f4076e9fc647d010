"""Runs one story about keys, addresses and tickets. The script's own network routes between the machines, and has the origin."""

import hashlib
import hmac
import http.client
import http.server
import json
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

STORY, (BINARY, DIR, LOGS) = sys.argv[1], map(pathlib.Path, sys.argv[2:])
ORIGIN = "203.0.113.1"
TOKEN = "the-token-of-the-operator-0123456789"
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "STARLING_TOKEN": TOKEN}
TIMEOUT_S = 60
CONFIG = f"""
[node]
data = "data"
http = "0.0.0.0:8080"
admin = "0.0.0.0:9000"
[[admin.tokens]]
name = "operator"
token = "{TOKEN}"
scopes = ["admin"]
[alerts]
url = "http://{ORIGIN}/alerts"
interval_ms = "1s"
for_ms = "1s"
[[services]]
name = "site"
hosts = ["site.test"]
origins = ["http://{ORIGIN}"]
"""


def machines_from_one_image_get_their_own_keys_and_keep_their_records():
    first, image = Machine("first").found(), Machine("image").start()
    (image.dir / "files.toml").write_text("hosts = ['files.test']\n[bucket]")
    (image.dir / "site").mkdir()
    (image.dir / "site/a.txt").write_text("pushed")
    image.run("services set files files.toml")
    image.run("push site --service files")
    secret = json.loads(image.run("tokens create uploads --scope admin --json"))["token"]
    assert image.takes_signature("uploads", secret)
    image.stop()

    invite = first.invite()
    copies = [image.copy(name).join(invite) for name in ("web-1", "web-2")]
    settle(first, *copies)
    assert len({(machine.data / "node.key").read_text() for machine in (image, *copies)}) == 3
    for machine in (first, *copies):
        until("the token signs", lambda: machine.takes_signature("uploads", secret))
        until("the pushed file is served", lambda: machine.get("files.test") == "pushed")


def a_copy_of_a_member_stays_out_of_the_mesh():
    first, web, third = mesh("first", "web", "third")
    copy = web.stop().copy("copy")
    settle(first, web.start(), third)
    assert "has the key of the member web" in copy.run(f"join {first.invite()} --name copy", code=1)
    copy.start()
    assert_withdrawn(copy, first, web, third)
    assert "two processes have the key of web" in first.run("doctor", code=1)

    copy.stop(), web.stop()
    copy.launch(), web.launch()
    copy.await_start(), web.await_start()
    # On a busy machine no member answers in time. Both then start, and find each other through the roster.
    until("one of them withdraws", lambda: copy.is_withdrawn() or web.is_withdrawn())
    (out,) = [machine for machine in (copy, web) if machine.is_withdrawn()]
    assert_withdrawn(out, first, web if out is copy else copy, third)


def of_two_active_processes_with_one_key_the_later_withdraws():
    first, web, third = mesh("first", "web", "third")
    copy = web.stop().copy("copy")
    settle(first, web.start(), third)
    web.node.send_signal(signal.SIGSTOP)
    settle(first, copy.start(), third)
    web.node.send_signal(signal.SIGCONT)
    until("the copy withdraws", copy.is_withdrawn)
    assert_withdrawn(copy, first, web, third)


def a_member_finds_its_new_address():
    first, second, third = machines = mesh("first", "second", "third")
    second.forget_fixed()
    for machine in (first, second):
        machine.stop().move(3).start()
        settle(*machines)

    invite = first.invite()
    third.run(f"join {invite} --mesh {third.address}:7000")
    third.stop().move(3)
    for command in ("node", "doctor"):
        assert "mesh/member.toml" in third.run(f"{command} --config starling.toml", code=1)
    third.run(f"join {invite} --mesh {third.address}:7000")
    settle(first, second, third.start())


def a_member_behind_nat_finds_its_new_public_address():
    first, second = mesh("first", "second")
    hidden = Machine("hidden").translate("198.51.100.1").join(first.invite())
    settle(first, second, hidden)
    hidden.stop().forget_fixed().translate("198.51.100.2").start()
    settle(first, second, hidden)

    # It starts while no other node can tell it its address.
    hidden.stop(), second.stop(), first.stop()
    settle(hidden.translate("198.51.100.3").start(), first.start(), second.start())


def the_last_signer_may_restart_but_not_leave_unnoticed():
    first, second, third = mesh("first", "second", "third")
    assert "not removable" in first.run("drain --wait")
    status, refusal = first.request(9000, "/v1/removable")
    assert status == 503 and "holds the cluster key" in refusal, refusal
    invites = [first.invite("--cache"), first.invite(f"--address {third.address}:7000")]
    assert "caches" in first.run("cluster invites")
    first.stop()
    until("the signer is missed", lambda: "SignerAway" in second.problems())
    second.run("peers remove first")
    assert "cluster.key" in second.problems()["NoSigner"]["remedy"]
    assert 'starling_problems{code="NoSigner"} 1' in second.request(9000, "/metrics")[1]
    until("an alert fires", lambda: "NoSigner" in second.request(9000, "/v1/alerts")[1])
    assert "[NoSigner]" in second.run("status")
    assert "no node holds the cluster key" in second.run("doctor", code=1)

    shutil.copy(first.data / "mesh/cluster.key", second.data / "mesh")
    settle(second.stop().start(), third)
    until("no problem is left", lambda: not third.problems())
    settle(second, third, Machine("cache").join(invites[0]), Machine("durable").join(invites[1]))
    assert [peer["node"] for peer in third.api("/v1/mesh")["nodes"] if not peer["durable"]] == ["cache"]


def nodes_past_their_tickets_serve_and_return():
    first = Machine("first", "[mesh]\nticket_lifetime_ms = '12s'").found()
    second, third = (Machine(name).join(first.invite()) for name in ("second", "third"))
    settle(first, second, third)
    until("the ticket is renewed", lambda: "has a new ticket" in second.log.read_text())
    assert "TicketExpiring" not in second.problems()
    first.stop()
    for machine in (second, third):
        until("the ticket has expired", lambda: machine.problems().get("TicketExpiring", {}).get("severity") == "failure")
    assert second.stop().start().get().isdigit()
    second.run("reload")
    settle(first.start(), second, third)


def mesh(founder, *names):
    first = Machine(founder).found()
    machines = [first, *(Machine(name).join(first.invite()) for name in names)]
    settle(*machines)
    return machines


def settle(*machines):
    """Waits until these machines are the mesh, each at its address, and sees a purge reach them all."""
    addresses = sorted(f"{machine.public or machine.address}:7000" for machine in machines)

    def is_settled(machine):
        status, peers = machine.api("/v1/status"), machine.api("/v1/peers")["peers"]
        alive = sorted(peer["address"] for peer in peers if peer["status"] == "alive")
        has_voters = len(machines) < 3 or machine is not machines[0] or len(status["group"]["voters"]) >= 3
        return alive == addresses and status["ready"] and status["fence_valid"] and has_voters

    until("the mesh has settled", lambda: all(map(is_settled, machines)))
    assert len(purge(*machines)["applied"]) == len(machines)
    assert not any("TaskEnded" in machine.problems() for machine in machines)


def purge(*machines):
    for machine in machines * 3:
        machine.get()
    Origin.version += 1
    receipt = json.loads(machines[0].run("purge --all --service site --wait fenced --timeout 30s --json"))
    assert [machine.get() for machine in machines] == [str(Origin.version)] * len(machines)
    return receipt


def assert_withdrawn(copy, *members):
    settle(*members)
    for _ in range(5):
        purge(*members, copy)
    assert not copy.api("/v1/status")["ready"] and list(copy.problems()) == ["DuplicateKey"], copy.problems()
    until("all report the key", lambda: all("DuplicateKey" in machine.problems() for machine in members))


class Machine:
    """A host with its own network, which is also its PoP."""

    all = []

    def __init__(self, name, config=""):
        Machine.all.append(self)
        self.name, self.network, self.public, self.node = name, f"10.0.{len(Machine.all)}", None, None
        self.dir, self.data, self.log = DIR / name, DIR / name / "data", LOGS / f"{name}.log"
        self.dir.mkdir()
        (self.dir / "starling.toml").write_text(CONFIG + config)
        self.holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
        self.holder.stdout.readline()
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net"]
        shell(f"ip link add name {name} up type veth peer name eth0 netns {self.holder.pid}")
        shell(f"ip address add {self.network}.1/24 dev {name}")
        self.move(2)

    def move(self, host):
        self.address = f"{self.network}.{host}"
        shell("ip link set lo up; ip link set eth0 up; ip address flush dev eth0", self.enter)
        shell(f"ip address add {self.address}/24 dev eth0; ip route replace default via {self.network}.1", self.enter)
        return self

    def translate(self, public):
        """Puts it behind stateless 1:1 NAT. Other machines reach neither its own address nor a former public one."""
        self.public = public
        shell(f"""nft 'flush ruleset; table ip cloud {{
            chain inward {{ type filter hook prerouting priority raw;
                ip daddr {self.address} drop; ip daddr {public} ip daddr set {self.address}; ip daddr 198.51.100.0/24 drop; }}
            chain outward {{ type filter hook postrouting priority raw; ip saddr {self.address} ip saddr set {public}; }}
        }}'""")
        return self

    def copy(self, name):
        copy = Machine(name)
        shutil.copytree(self.data, copy.data)
        return copy

    def forget_fixed(self):
        """Leaves member.toml as 0.3.0 wrote it."""
        file = self.data / "mesh/member.toml"
        file.write_text(re.sub(r"fixed_.*\n", "", file.read_text()))
        return self

    def found(self):
        file = self.dir / "starling.toml"
        file.write_text(file.read_text().replace("[node]", "[node]\nregion_expect = 1"))
        self.run(f"cluster create --name {self.name} --region eu --pop {self.name}")
        return self.start()

    def invite(self, options=""):
        return json.loads(self.run(f"cluster invite --reusable --json {options}"))["token"]

    def join(self, invite):
        self.run(f"join {invite} --name {self.name} --region eu --pop {self.name}")
        return self.start()

    def command(self, line):
        environment = {**ENVIRONMENT, "STARLING_CONFIG": "starling.toml"}
        return {"args": [*self.enter, BINARY, *line.split()], "cwd": self.dir, "env": environment, "text": True}

    def run(self, line, code=0):
        done = subprocess.run(**self.command(line), capture_output=True, timeout=TIMEOUT_S)
        assert done.returncode == code, f"{self.name}: {line}\n{done.stdout}{done.stderr}"
        return done.stdout if "--json" in line else done.stdout + done.stderr

    def launch(self):
        self.node = subprocess.Popen(**self.command("node"), stdout=subprocess.PIPE, stderr=self.log.open("a"))

    def await_start(self):
        assert "ready\n" in self.node.stdout, self.log.read_text()[-1000:]

    def start(self):
        self.launch(), self.await_start()
        return self

    def stop(self):
        self.node.terminate()
        assert self.node.wait(TIMEOUT_S) == 0 and "has ended early" not in self.log.read_text()
        return self

    def request(self, port, path, headers=None):
        connection = http.client.HTTPConnection(self.address, port, timeout=TIMEOUT_S)
        connection.request("GET", path, headers=headers or {"authorization": f"Bearer {TOKEN}"})
        response = connection.getresponse()
        return response.status, response.read().decode()

    def get(self, host="site.test"):
        return self.request(8080, "/a.txt", {"host": host})[1]

    def api(self, path):
        return json.loads(self.request(9000, path)[1])

    def problems(self):
        return {problem["code"]: problem for problem in self.api("/v1/status").get("diagnosis", [])}

    def is_withdrawn(self):
        return any(line.startswith("this process stays out") for line in self.api("/v1/status")["problems"])

    def takes_signature(self, name, secret):
        """Lists the buckets over S3, for which the node must unseal the token."""
        now, empty = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256().hexdigest()
        headers = {"host": f"{self.address}:9000", "x-amz-content-sha256": empty, "x-amz-date": now}
        scope, names = f"{now[:8]}/auto/s3/aws4_request", ";".join(headers)
        canonical = "\n".join(["GET", "/", "", *map(":".join, headers.items()), "", names, empty])
        key = f"AWS4{secret}".encode()
        for part in *scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}":
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={name}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        return "ListAllMyBucketsResult" in self.request(9000, "/", headers)[1]


class Origin(http.server.BaseHTTPRequestHandler):
    version = 0

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.do_GET()

    def do_GET(self):
        body = str(Origin.version)
        head = f"HTTP/1.1 200 OK\r\ncache-control: max-age=3600\r\nconnection: close\r\ncontent-length: {len(body)}"
        self.wfile.write(f"{head}\r\n\r\n{body}".encode())


def until(what, is_so):
    deadline = time.monotonic() + TIMEOUT_S
    while not is_so():
        running = (machine for machine in Machine.all if machine.node and machine.node.poll() is None)
        assert time.monotonic() < deadline, "\n".join([f"not yet: {what}", *(one.run("status") + one.run("peers") for one in running)])
        time.sleep(0.1)


def shell(script, prefix=()):
    subprocess.run([*prefix, "bash", "-ec", script], env=ENVIRONMENT, check=True)


shell(f"ip link set lo up; ip address add {ORIGIN} dev lo; echo 1 >/proc/sys/net/ipv4/ip_forward")
threading.Thread(target=http.server.ThreadingHTTPServer((ORIGIN, 80), Origin).serve_forever, daemon=True).start()
globals()[STORY]()
