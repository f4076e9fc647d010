"""Installs, upgrades and reinstalls the chart at a real API server. Without a kubelet, its pods never start."""

import json
import os
import pathlib
import subprocess

from common import PACKAGING, attempt, example, refused, render, run, until
from engine import play

CHART = PACKAGING / "chart"


def start_control_plane(work: pathlib.Path) -> None:
    def start(command: str) -> None:
        with (work / f"{command.split()[0]}.log").open("w") as log:
            subprocess.Popen(command.split(), cwd=work, stdout=log, stderr=log)

    run("ip", "link", "set", "lo", "up")
    run("openssl", "genrsa", "-out", work / "accounts.key", "2048")
    (work / "tokens.csv").write_text("test,test,1,system:masters\n")
    os.environ.update(KUBECONFIG=str(work / "kubeconfig"), HOME=str(work), NO_PROXY="*", no_proxy="*")
    run("kubectl", "config", "set-cluster", "test", "--server=https://127.0.0.1:6443", f"--certificate-authority={work}/apiserver.crt")
    run("kubectl", "config", "set-credentials", "test", "--token=test")
    run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=test", "--namespace=edge")
    run("kubectl", "config", "use-context", "test")
    start("etcd --unsafe-no-fsync")
    start(
        "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --token-auth-file=tokens.csv "
        "--bind-address=127.0.0.1 --advertise-address=198.18.0.1 --service-cluster-ip-range=10.96.0.0/24 "
        "--service-account-issuer=test --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
    )
    until("the API server is ready", lambda: attempt("kubectl", "get", "--raw=/readyz").stdout, "ok")
    start("kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --controllers=statefulset,serviceaccount")


def read(kind: str, name: str) -> dict:
    return json.loads(run("kubectl", "get", kind, name, "--output=json"))


def turn_on_udp(*install: str, is_refused: bool) -> None:
    def ports() -> list[str]:
        return [f"{port['port']}/{port['protocol']}" for port in read("service", "quic-starling")["spec"]["ports"]]

    run("helm", "install", "quic", CHART, *install)
    upgrade = ["helm", "upgrade", "quic", CHART, "--reuse-values", "--set=https=true"]
    with_udp = [*upgrade, "--set=http3=true,dns=true,hostNetwork=true"]
    first = attempt(*with_udp)
    assert bool(first.returncode) == is_refused, (first.stderr, ports())
    if is_refused:
        run("sh", "-c", first.stderr.split("upgrade again: ")[1].splitlines()[0])
        run(*with_udp)
    assert ports() == ["80/TCP", "443/TCP", "443/UDP", "53/TCP", "53/UDP"], ports()
    run(*upgrade, "--set=http3=false,dns=false")
    assert ports() == ["80/TCP", "443/TCP"], ports()
    run("helm", "uninstall", "quic")


def scenario(work: pathlib.Path) -> None:
    start_control_plane(work)
    run("kubectl", "create", "namespace", "edge")
    run("kubectl", "label", "namespace", "edge", "pod-security.kubernetes.io/enforce=restricted")
    run("helm", "install", "cdn", CHART)
    pods = [f"pod/cdn-starling-{ordinal}" for ordinal in range(3)]
    until("the restricted policy admits all pods", lambda: run("kubectl", "get", "pods", "--output=name").split(), pods)
    keys = read("secret", "cdn-starling-keys")["data"]
    assert len(set(keys.values())) == 4

    run("helm", "upgrade", "cdn", CHART, "--values=-", "--set=replicas=5", input=example("# values.yaml"))
    refused("one at a time", "helm", "upgrade", "cdn", CHART, "--reuse-values", "--set=replicas=3")
    run("helm", "upgrade", "cdn", CHART, "--reuse-values", "--set=replicas=4")
    assert read("statefulset", "cdn-starling")["spec"]["replicas"] == 4
    refused("immutable", "kubectl", "apply", "--filename=-", "--dry-run=server", input=render())
    run("helm", "rollback", "cdn", "1")
    run("helm", "uninstall", "cdn")
    run("helm", "install", "cdn", CHART)
    assert read("secret", "cdn-starling-keys")["data"] == keys

    refused("another mesh", "helm", "upgrade", "cdn", CHART, "--set=pop=ams,invite=first")
    run("helm", "install", "ams", CHART, "--values=-", "--set=invite=first", input=example("# ams.yaml"))
    run("helm", "upgrade", "ams", CHART, "--reuse-values", "--set=invite=second")
    refused("another mesh", "helm", "upgrade", "ams", CHART, "--reuse-values", "--set=invite=")

    turn_on_udp("--set=https=true,service.type=NodePort,service.nodePorts.https=30043,service.nodePorts.dns=30053", is_refused=False)
    # Such a release is patched as Helm 3 does it.
    for https in ["true", "false"]:
        turn_on_udp(f"--set=https={https}", "--server-side=false", is_refused=True)


if __name__ == "__main__":
    play(scenario)
