"""Makes one mesh of several releases. With `hostNetwork`, the namespace of a pod stands for its host."""

import json
import pathlib
import re

from common import attempt, example, run, until
from engine import ORIGIN, Engine, Origin, get, play
from pods import ADDRESSES, GATEWAY, Release

SITE = f'hosts = ["site.test"]\norigins = ["{ORIGIN}"]'
# A query chooses its PoP by the client subnet.
SUBNETS = {"lon": "192.0.2.0/24", "ams": "198.51.100.0/24"}
BALANCER = "10.244.0.250"
BEHIND_BALANCER = f"""
region: eu
pop: lon
replicas: 1
dns: true
publicAddresses: [{BALANCER}]
config: node.trusted_proxies = ["{BALANCER}"]
"""


def prepare_host(engine: Engine) -> str:
    address = next(ADDRESSES)
    engine.sysctls[address] = "net.ipv4.ip_unprivileged_port_start=53"
    return address


def invite(release: Release, uses: int) -> str:
    return re.search(r"starling-invite-\S+", release.pods[0].starling("cluster", "invite", f"--uses={uses}"))[0]


def check_purge_reaches(sender: Release, receiver: Release) -> None:
    receiver.await_ready()
    names = {pod.name for pod in receiver.pods.values()}

    def are_alive() -> bool:
        peers = json.loads(sender.pods[0].starling("peers", "--json"))["peers"]
        return names <= {peer["node"] for peer in peers if peer["status"] == "alive"}

    def pages() -> set[tuple[int, str]]:
        return {get(pod.address, receiver.service_port(receiver.name, 80), "/page") for pod in receiver.pods.values()}

    until(f"{sender.name} sees {receiver.name}", are_alive)
    assert pages() == {(200, str(Origin.version))}
    Origin.version += 1
    sender.pods[0].starling("purge", "http://site.test/page", "--timeout=60s")
    # A receipt does not wait for a node that lags, as one may after its restart.
    until(f"{receiver.name} serves the new version", pages, {(200, str(Origin.version))})


def await_answer(server: str, port: int, pop: str, addresses: set[str]) -> None:
    query = ["dig", "+short", f"@{server}", "-p", port, f"+subnet={SUBNETS[pop]}", "www.cdn.test"]

    def answers() -> list[set[str]]:
        return [set(attempt(*query, transport).stdout.split()) for transport in ["+notcp", "+tcp"]]

    until(f"{server} answers with {pop} over UDP and TCP", answers, [addresses, addresses])


def check_dns(lon: Release, ams: Release) -> None:
    hosts = {pod.address for pod in ams.pods.values()}
    servers = [(lon.pods[0].address, lon.service_port(lon.name, 53)), *((host, 53) for host in hosts)]
    for server, port in servers:
        await_answer(server, port, "lon", {BALANCER})
        await_answer(server, port, "ams", hosts)


def scenario(work: pathlib.Path) -> None:
    engine = Engine(work, GATEWAY)
    lon = Release(engine, "lon")
    # As at a real load balancer, the ports of the pods are closed at this address.
    run("ip", "address", "add", BALANCER, "dev", "bridge0")
    lon.apply(values=BEHIND_BALANCER)
    lon.start(0)
    lon.await_ready()
    first = lon.pods[0]
    until("a single pod is a whole mesh", lambda: "NodeIsolated" not in first.starling("status"))
    first.starling("services", "set", "site", "-", input=SITE)
    pops = "".join(f'[[anycast.pops]]\nregion = "eu"\npop = "{pop}"\nclients = ["{subnet}"]\n' for pop, subnet in SUBNETS.items())
    first.starling("settings", "set", "-", input=f'[[dns.zones]]\nname = "cdn.test."\n{pops}')

    ams = Release(engine, "ams")
    ams.apply(f"--set=replicas=2,invite={invite(lon, uses=2)}", values=example("# ams.yaml"))
    assert ams.pod["hostNetwork"] and ams.service_port(ams.name, 80) == 80
    for ordinal in range(2):
        ams.start(ordinal, prepare_host(engine))
    check_purge_reaches(lon, ams)
    check_dns(lon, ams)
    checked = first.starling("services", "set", "other", "-", input=SITE.replace("site.test", "other.test"))
    assert "at 3 nodes passed" in checked, checked
    status = pathlib.Path(f"/proc/{ams.pods[0].process.pid}/status").read_text()
    assert "Uid:\t65532\t" in status and "CapEff:\t0000000000000000" in status
    print("ok: invited pods take purges, and answer DNS without privileges", flush=True)

    refusal = ams.initialize(2, prepare_host(engine))
    assert refusal and "used" in refusal, refusal
    for ordinal in range(2):
        ams.delete(ordinal, is_graceful=False)
    for ordinal in range(2):
        ams.start(ordinal, prepare_host(engine))
    check_purge_reaches(lon, ams)
    check_dns(lon, ams)
    print("ok: the pods return on other hosts, with the invite used up", flush=True)

    nyc = Release(engine, "nyc")
    nyc.apply(f"--set=invite={invite(lon, uses=1)}", values="{region: us, pop: nyc, replicas: 1}")
    nyc.start(0)
    nyc.await_ready()
    nyc.delete(0, is_graceful=False)
    nyc.start(0)
    check_purge_reaches(lon, nyc)
    print("ok: an invited pod in a routed network begins a region, and returns at a new address", flush=True)

    fra = Release(engine, "fra")
    fra.objects["Secret", "keys"] = lon.objects["Secret", "lon-starling-keys"]
    fra.apply(values=f"{{region: eu, pop: fra, replicas: 1, existingSecret: keys, peers: ['{first.address}:7000']}}")
    fra.start(0)
    check_purge_reaches(lon, fra)
    print("ok: a release with the same keys joins by its peers", flush=True)


if __name__ == "__main__":
    play(scenario)
