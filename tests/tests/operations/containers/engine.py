"""Runs the image's file system as a container engine would: read-only, as its user, in a network namespace of its own."""

import contextlib
import http.client
import http.server
import itertools
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import threading

from common import BINARY, PACKAGING, TIMEOUT_S, attempt, run, until

ORIGIN_ADDRESS = "198.18.0.1"
ORIGIN = f"http://{ORIGIN_ADDRESS}:8000"
# The instructions of the last stage.
IMAGE = dict(
    line.split(" ", 1) for line in (PACKAGING / "Containerfile").read_text().split("\nFROM ")[-1].splitlines() if " " in line
)


class Origin(http.server.BaseHTTPRequestHandler):
    version = 0

    def do_GET(self) -> None:
        body = str(Origin.version).encode()
        self.send_response(200)
        self.send_header("cache-control", "max-age=3600")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_) -> None:
        pass


def get(address: str, port: int, path: str, **headers: str) -> tuple[int, str]:
    """The status is 0 if nothing listens."""
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=TIMEOUT_S)) as connection:
        try:
            connection.request("GET", path, headers={"host": "site.test", **headers})
        except ConnectionRefusedError:
            return 0, ""
        response = connection.getresponse()
        return response.status, response.read().decode()


class Engine:
    def __init__(self, work: pathlib.Path, gateway: str) -> None:
        self.work, self.gateway, self.numbers = work, gateway, itertools.count()
        # The kernel settings of the network at each address, as the operator of a host makes them.
        self.sysctls: dict[str, str] = {}
        shutil.copy(BINARY, work / "starling")
        (work / "licences").write_text("The image of a test is not distributed.\n")
        run(PACKAGING / "image", work / "starling", work / "image")
        (work / "starling").unlink()
        self.root, self.data = work / "image/root", work / "image/data"
        # No name server listens there, so only published names resolve.
        (self.root / "etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
        self.publish({})
        for command in ["link set lo up", "link add bridge0 address 02:00:00:00:00:01 type bridge", "link set bridge0 up"]:
            run("ip", *command.split())
        for address in [f"{gateway}/24", ORIGIN_ADDRESS]:
            run("ip", "address", "add", address, "dev", "bridge0")
        origin = http.server.ThreadingHTTPServer((ORIGIN_ADDRESS, 8000), Origin)
        threading.Thread(target=origin.serve_forever, daemon=True).start()

    def publish(self, addresses: dict[str, str]) -> None:
        (self.root / "etc/hosts").write_text("".join(f"{address} {name}\n" for name, address in addresses.items()))


class Container:
    """`mounts` has a source, a target and whether it is read-only. Without an address there is only loopback."""

    def __init__(self, engine: Engine, name: str, address, arguments, variables: dict, mounts: list, user: str) -> None:
        number = next(engine.numbers)
        self.name, self.address, self.namespace = name, address, f"c{number}"
        self.variables = dict([IMAGE["ENV"].split("=")]) | variables
        self.root = engine.work / self.namespace
        self.connect(engine.gateway)
        if address in engine.sysctls:
            run("nsenter", f"--net=/run/netns/{self.namespace}", "sysctl", "--write", engine.sysctls[address])
        self.mount(engine.root, mounts)
        uid, gid = user.split(":")
        self.enter = [shutil.which("nsenter"), f"--net=/run/netns/{self.namespace}", shutil.which("setpriv"), "--no-new-privs"]
        self.enter += [shutil.which("unshare"), f"--root={self.root}", f"--wd={IMAGE['WORKDIR']}", "-S", uid, "-G", gid]
        self.log = engine.work / f"{number:02}-{name}.log"
        command = self.enter + json.loads(IMAGE["ENTRYPOINT"]) + (arguments or json.loads(IMAGE["CMD"]))
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=self.variables, stdout=log, stderr=log)

    def connect(self, gateway: str) -> None:
        name = self.namespace
        run("ip", "netns", "add", name)
        run("ip", "-n", name, "link", "set", "lo", "up")
        if self.address:
            # The hardware address follows from the IP address, so that no neighbour remembers a wrong one.
            hardware = f"02:00:00:00:01:{int(self.address.split('.')[-1]):02x}"
            run("ip", *f"link add {name} up master bridge0 type veth peer eth0 address {hardware} netns {name}".split())
            commands = f"address add {self.address}/24 dev eth0\nlink set eth0 up\nroute add default via {gateway}\n"
            run("ip", "-n", name, "-batch", "-", input=commands)

    def mount(self, image: pathlib.Path, mounts: list) -> None:
        self.root.mkdir()
        run("mount", "--bind", "-o", "ro", image, self.root)
        for source, target, is_read_only in [("/proc", "/proc", True), ("/dev", "/dev", True), *mounts]:
            inside = image / target.lstrip("/")
            if not inside.exists():
                inside.mkdir(parents=True)
            run("mount", "--bind", "-o", "ro" if is_read_only else "rw", source, f"{self.root}{target}")

    def check_running(self) -> None:
        assert self.process.poll() is None, f"{self.name} has ended with {self.process.returncode}"

    def succeeds(self, *command: str) -> bool:
        self.check_running()
        return attempt(*self.enter, *command, env=self.variables).returncode == 0

    def starling(self, *arguments: str, **options) -> str:
        return run(*self.enter, "starling", *arguments, env=self.variables, **options)

    def health(self) -> dict:
        peers, regions, status = (json.loads(self.starling(command, "--json")) for command in ["peers", "regions", "status"])
        alive = {peer["node"] for peer in peers["peers"] if peer["status"] == "alive"}
        voters = [voter for region in regions["regions"] for voter in region["voters"] if voter in alive]
        return {"nodes": len(peers["peers"]), "alive": len(alive), "voters": len(voters), "problems": status["problems"]}

    def stop(self) -> None:
        self.process.send_signal(signal.Signals[IMAGE["STOPSIGNAL"]])
        assert self.process.wait(TIMEOUT_S) == 0, f"{self.name} did not stop gracefully"
        self.remove()

    def remove(self) -> None:
        self.process.kill()
        self.process.wait()
        if self.address:
            run("ip", "link", "delete", self.namespace)
        run("ip", "netns", "delete", self.namespace)


def check_purge(nodes: list[Container], port: int) -> None:
    """Every node has the page, all of them sign the receipt of its purge, and then they serve the new version."""
    whole = {"nodes": len(nodes), "alive": len(nodes), "voters": 3, "problems": []}
    for node in nodes:
        until(f"{node.name} sees the whole mesh", node.health, whole)
    for node in nodes:
        assert get(node.address, port, "/page") == (200, str(Origin.version))
    Origin.version += 1
    assert get(nodes[0].address, port, "/page") == (200, str(Origin.version - 1))
    receipt = nodes[-1].starling("purge", "http://site.test/page", "--timeout=60s")
    assert f"{len(nodes)} of {len(nodes)} nodes" in receipt, receipt
    for node in nodes:
        assert get(node.address, port, "/page") == (200, str(Origin.version))


def play(scenario) -> None:
    """Calls `scenario` with a directory, in new namespaces whose processes, mounts and links all end with this script."""
    if os.getpid() != 1:
        with tempfile.TemporaryDirectory() as work:
            isolate = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
            code = subprocess.run([*isolate, sys.executable, "-B", *sys.argv, work]).returncode
            for log in sorted(pathlib.Path(work).glob("*.log")) if code else []:
                print(f"== {log.name}\n{log.read_text()}")
        sys.exit(code)
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "run", "/run")
    scenario(pathlib.Path(sys.argv[-1]))
