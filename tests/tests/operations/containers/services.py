"""Plays the life of the Compose project with the commands, variables, volumes and health checks that Compose resolves."""

import json
import pathlib
import shutil

from common import PACKAGING, TIMEOUT_S, compose, example, run, until
from engine import IMAGE, ORIGIN, Container, Engine, check_purge, get, play

NODES = ["n1", "n2", "n3"]
TOKEN = "the-token-of-this-test"


class Project:
    """Does the work of Compose and Docker."""

    def __init__(self, work: pathlib.Path) -> None:
        self.model, self.nodes = compose(PACKAGING / "compose.yaml", STARLING_ORIGIN=ORIGIN), {}
        [network] = self.model["networks"].values()
        self.engine = Engine(work, network["ipam"]["config"][0]["subnet"].replace("0/24", "1"))

    def volume(self, mount: dict) -> pathlib.Path:
        if mount["type"] == "bind":
            return pathlib.Path(mount["source"])
        path = self.engine.work / f"volume-{mount['source']}"
        if not path.exists():
            path.mkdir()
            # A new volume is a copy of the image's directory. Without one, it belongs to root.
            if mount["target"] == IMAGE["VOLUME"]:
                shutil.copymode(self.engine.data, path)
                run("chown", IMAGE["USER"], path)
        return path

    def start(self, name: str) -> Container:
        service = self.model["services"][name]
        address = service.get("networks", {}).get("mesh", {}).get("ipv4_address")
        variables = {key: value for key, value in service.get("environment", {}).items() if value is not None}
        mounts = [(self.volume(mount), mount["target"], mount.get("read_only")) for mount in service["volumes"]]
        return Container(self.engine, name, address, service["command"], variables, mounts, IMAGE["USER"])

    def is_healthy(self, name: str) -> bool:
        kind, *command = self.model["services"][name]["healthcheck"]["test"]
        assert kind == "CMD", "the image has no shell"
        return self.nodes[name].succeeds(*command)

    def up(self, *names: str) -> None:
        for job in {job for name in names for job in self.model["services"][name]["depends_on"]}:
            container = self.start(job)
            assert container.process.wait(TIMEOUT_S) == 0
            container.remove()
        for name in names:
            self.nodes[name] = self.start(name)
            self.engine.publish({name: node.address for name, node in self.nodes.items()})

    def check(self, step: str) -> None:
        until("all nodes are healthy", lambda: all(self.is_healthy(name) for name in NODES))
        check_purge([self.nodes[name] for name in NODES], self.model["services"]["n1"]["ports"][0]["target"])
        print(f"ok: {step}", flush=True)


def scenario(work: pathlib.Path) -> None:
    project = Project(work)
    project.up("n1")
    until("the first node answers", lambda: project.nodes["n1"].succeeds("starling", "status"))
    assert not project.is_healthy("n1")
    project.up("n2", "n3")
    project.check("three nodes form a mesh")

    project.nodes["n2"].stop()
    shutil.rmtree(work / "volume-n2")
    project.up("n2")
    project.check("the keys stay, and a node returns without its volume")

    for name in ["compose.override.yaml", "node.toml"]:
        (work / name).write_text(example(f"# {name}").replace("a long random text", TOKEN))
    shutil.copy(PACKAGING / "compose.yaml", work)
    project.model = compose(work / "compose.yaml", work / "compose.override.yaml", STARLING_ORIGIN=ORIGIN, STARLING_TOKEN=TOKEN)
    for name in NODES:
        project.nodes[name].stop()
        project.up(name)
        until(f"{name} is healthy", lambda: project.is_healthy(name))
    project.check("the nodes restart one by one with the manual's files")

    first = project.nodes["n1"]
    assert get(first.address, 9000, "/v1/status")[0] == 401
    assert get(first.address, 9000, "/v1/status", authorization=f"Bearer {TOKEN}")[0] == 200
    del first.variables["STARLING_TOKEN"]
    assert not first.succeeds("starling", "status")
    assert project.is_healthy("n1") and first.succeeds(*json.loads(IMAGE["HEALTHCHECK"].split("CMD ")[1]))


if __name__ == "__main__":
    play(scenario)
