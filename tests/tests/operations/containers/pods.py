"""Plays the life of a release with the arguments, variables, files and probes that Helm renders."""

import base64
import concurrent.futures
import itertools
import os
import pathlib
import re
import shutil
import threading

import yaml
from common import TIMEOUT_S, render, run, until
from engine import ORIGIN, Container, Engine, check_purge, get, play

GATEWAY = "10.244.0.1"
ADDRESSES = (f"10.244.0.{host}" for host in itertools.count(10))


class Release:
    """Does the work of Kubernetes for one StatefulSet."""

    def __init__(self, engine: Engine, release: str) -> None:
        self.engine, self.release = engine, release
        self.name = f"{release}-starling"
        self.objects, self.pods = {}, {}
        # The pods behind the clients' Service. A client holds the lock during its request.
        self.endpoints, self.lock = set(), threading.Lock()

    def apply(self, *options: str, values: str) -> None:
        for item in yaml.safe_load_all(render(*options, values=values, release=self.release)):
            key = item["kind"], item["metadata"]["name"]
            if not self.objects.get(key, {}).get("immutable"):
                self.objects[key] = item
        self.set = self.objects["StatefulSet", self.name]["spec"]
        self.pod = self.set["template"]["spec"]
        [self.container] = self.pod["containers"]

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.objects["Secret", name]["data"].items()}

    def port(self, name: str) -> int:
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def service_port(self, service: str, number: int) -> int:
        spec = self.objects["Service", service]["spec"]
        assert spec["selector"].items() <= self.set["template"]["metadata"]["labels"].items()
        target = next(port["targetPort"] for port in spec["ports"] if port["port"] == number)
        return target if isinstance(target, int) else self.port(target)

    def claim(self, ordinal: int) -> pathlib.Path:
        return self.engine.work / f"claim-{self.name}-{ordinal}"

    def volume(self, name: str, ordinal: int) -> pathlib.Path:
        group = self.pod["securityContext"]["fsGroup"]
        if name == self.set["volumeClaimTemplates"][0]["metadata"]["name"]:
            path = self.claim(ordinal)
            (path / "lost+found").mkdir(parents=True, exist_ok=True)
            # Some storage drivers do this at every mount, whatever `fsGroupChangePolicy` says.
            run("chgrp", "-R", group, path)
            run("chmod", "-R", "g+rwX", path)
            return path
        source = next(volume["secret"] for volume in self.pod["volumes"] if volume["name"] == name)
        path = self.engine.work / f"secret-{next(self.engine.numbers)}"
        (path / "..data").mkdir(parents=True)
        for key, value in self.secret(source["secretName"]).items():
            file = path / "..data" / key
            file.write_text(value)
            file.chmod(source.get("defaultMode", 0o644))
            os.chown(file, 0, group)
            (path / key).symlink_to(f"..data/{key}")
        return path

    def run_container(self, container: dict, ordinal: int, address: str) -> Container:
        name = f"{self.name}-{ordinal}"
        variables = {}
        for source in container.get("envFrom", []):
            variables |= self.objects["ConfigMap", source["configMapRef"]["name"]]["data"] or {}
        for variable in container["env"]:
            match variable.get("valueFrom"):
                case None:
                    variables[variable["name"]] = variable["value"]
                case {"fieldRef": {"fieldPath": field}}:
                    variables[variable["name"]] = {"metadata.name": name, "status.podIP": address}[field]
                case {"secretKeyRef": {"name": secret, "key": key}}:
                    variables[variable["name"]] = self.secret(secret)[key]
        arguments = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word) for word in container["args"]]
        mounts = [(self.volume(m["name"], ordinal), m["mountPath"], m.get("readOnly")) for m in container["volumeMounts"]]
        user = "{runAsUser}:{runAsGroup}".format(**self.pod["securityContext"])
        return Container(self.engine, name, address, arguments, variables, mounts, user)

    def initialize(self, ordinal: int, address: str) -> str | None:
        """Runs the init containers, and returns the log of one that fails."""
        for spec in self.pod.get("initContainers", []):
            container = self.run_container(spec, ordinal, address)
            code = container.process.wait(TIMEOUT_S)
            container.remove()
            if code != 0:
                return container.log.read_text()
        return None

    def start(self, ordinal: int, address: str = "") -> None:
        address = address or next(ADDRESSES)
        failure = self.initialize(ordinal, address)
        assert failure is None, failure
        self.pods[ordinal] = self.run_container(self.container, ordinal, address)

    def passes(self, ordinal: int, probe: str) -> bool:
        self.pods[ordinal].check_running()
        request = self.container[probe]["httpGet"]
        return get(self.pods[ordinal].address, self.port(request["port"]), request["path"])[0] == 200

    def publish_names(self) -> None:
        service = self.set["serviceName"]
        spec = self.objects["Service", service]["spec"]
        assert spec["clusterIP"] == "None"
        pods = [pod for pod in self.pods.values() if spec.get("publishNotReadyAddresses") or pod.address in self.endpoints]
        self.engine.publish({f"{pod.name}.{service}.edge.svc": pod.address for pod in pods})

    def await_ready(self) -> None:
        # The names follow the pods, so a node first finds no address for a peer, or a former one.
        until("all pods have started", lambda: all(self.passes(ordinal, "startupProbe") for ordinal in self.pods))
        self.publish_names()
        until("all pods are ready", lambda: all(self.passes(ordinal, "readinessProbe") for ordinal in self.pods))
        with self.lock:
            self.endpoints = {pod.address for pod in self.pods.values()}

    def delete(self, ordinal: int, is_graceful: bool = True) -> str:
        pod = self.pods.pop(ordinal)
        with self.lock:
            self.endpoints.discard(pod.address)
        pod.stop() if is_graceful else pod.remove()
        return pod.address

    def check(self, step: str) -> None:
        self.await_ready()
        check_purge(list(self.pods.values()), self.service_port(self.name, 80))
        print(f"ok: {step}", flush=True)


def visit(release: Release, done: threading.Event) -> int:
    port = release.service_port("cdn-starling", 80)
    for count in itertools.count():
        if done.wait(0.02):
            return count
        with release.lock:
            endpoints = sorted(release.endpoints)
            assert get(endpoints[count % len(endpoints)], port, f"/visit/{count % 50}")[0] == 200


def scenario(work: pathlib.Path) -> None:
    release = Release(Engine(work, GATEWAY), "cdn")
    release.apply(values=f"origin: {ORIGIN}")
    assert release.set["podManagementPolicy"] == "Parallel"
    release.start(0)
    until("the first pod has started", lambda: release.passes(0, "startupProbe"))
    assert release.passes(0, "livenessProbe") and not release.passes(0, "readinessProbe")
    release.start(1)
    release.start(2)
    release.check("three pods form a mesh")

    admin = release.service_port("cdn-starling-admin", 9000)
    metrics_token = release.secret("cdn-starling-keys")["metrics.token"]
    assert get(release.pods[0].address, admin, "/metrics")[0] == 401
    assert get(release.pods[0].address, admin, "/metrics", authorization=f"Bearer {metrics_token}")[0] == 200
    token = release.pods[0].starling("tokens", "create", "reader", "--scope=read").strip()

    def has_token(ordinal: int) -> bool:
        return get(release.pods[ordinal].address, admin, "/v1/status", authorization=f"Bearer {token}")[0] == 200

    before = release.set["template"]
    values = f"origin: {ORIGIN}\nconfig: |\n  [log]\n  access = 'full'"
    release.apply(values=values)
    assert release.set["template"] != before
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        visits = pool.submit(visit, release, done)
        try:
            for ordinal in [2, 1, 0]:
                release.delete(ordinal)
                release.start(ordinal)
                release.await_ready()
        finally:
            done.set()
        assert visits.result() > 0
    release.check("an update replaces each pod, and no request fails")
    assert "/page" in release.pods[0].log.read_text()

    release.delete(1, is_graceful=False)
    release.start(1)
    release.check("a killed pod returns with a new address")

    release.delete(0, is_graceful=False)
    shutil.rmtree(release.claim(0))
    release.start(0)
    release.await_ready()
    assert has_token(0)
    release.check("a pod returns without its volume")

    former = [release.delete(ordinal, is_graceful=False) for ordinal in range(3)]
    for ordinal, address in enumerate([former[1], former[0], ""]):
        release.start(ordinal, address)
    release.check("all pods return at once, two of them at each other's address")

    before = release.set["template"]
    release.apply("--set=replicas=4", values=values)
    assert release.set["template"] == before
    release.start(3)
    release.check("a fourth pod joins")
    assert has_token(3)
    release.pods[3].starling("drain", "--wait", "--timeout=60s")
    release.delete(3)
    release.pods[0].starling("peers", "remove", "cdn-starling-3")
    release.check("the fourth pod leaves")


if __name__ == "__main__":
    play(scenario)
