"""Checks the chart, the Compose file and the workflow with their own tools."""

import pathlib
import re
import shutil
import sys
import tempfile

import yaml
from common import PACKAGING, WORKSPACE, compose, example, refused, render, run

CHART = PACKAGING / "chart"
VERSION = re.search(r'^version = "(.*)"$', (WORKSPACE / "Cargo.toml").read_text(), re.MULTILINE)[1]
# These values take every branch that the defaults do not.
OTHER_VALUES = """
image: {repository: registry.example.org/starling, tag: "1", pullSecrets: [registry]}
replicas: 1
origin: "http://origin.example.org/a: $(b)"
existingSecret: own
storage: {className: fast}
https: true
http3: true
ipv6: true
dns: true
existingInvite: invite
pop: ams
config: node.trusted_proxies = ["203.0.113.1"]
peers: ["lon.example.org:7000"]
publicAddresses: [203.0.113.1, "2001:db8::"]
service:
  type: LoadBalancer
  annotations: {a: b}
  loadBalancerIP: 203.0.113.1
  loadBalancerClass: example.org/balancer
  nodePorts: {https: 30443, dns: 30053}
  ipFamilyPolicy: RequireDualStack
podLabels: {team: edge, app.kubernetes.io/name: other}
priorityClassName: high
podAnnotations: {c: d}
nodeSelector: {disk: ssd}
tolerations: [{operator: Exists}]
affinity: {podAntiAffinity: {}}
extraEnv: [{name: STARLING_LOG_FORMAT, value: json}]
extraVolumes: [{name: logs, emptyDir: {}}]
extraVolumeMounts: [{name: logs, mountPath: /logs}]
"""


def check_chart(work: pathlib.Path) -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION
    run("helm", "lint", "--strict", CHART)
    rendered = work / "rendered.yaml"
    invited = example("# ams.yaml") + "invite: token"
    rendered.write_text("".join(render(values=values) for values in ["", example("# values.yaml"), OTHER_VALUES, invited]))
    validate = pathlib.Path(sys.executable).with_name("kubernetes-validate")
    passed = run(validate, "--strict", "--kubernetes-version=1.30", rendered).count(" passed for resource ")
    assert passed == len(list(yaml.safe_load_all(rendered.read_text()))) == 32
    assert "cdn-starling-keys" not in render(values=OTHER_VALUES)
    for values, reason in [
        ("replica=5", "replica"),
        ("invite=a", "where the pods stand"),
        ("pop=ams,invite=a,existingInvite=b", "only one of"),
        ("dns=true", "addresses of pods"),
        ("publicAddresses={203.0.113.1}", "trusted_proxies"),
        ("peers={lon.example.org}", "peers"),
        ("storage.size=5GB", "such as 20Gi"),
    ]:
        refused(reason, "helm", "template", CHART, f"--set={values}")


def named_after_release(rendered: str) -> dict[str, dict]:
    """The objects `cdn-starling`, by kind."""
    return {item["kind"]: item for item in yaml.safe_load_all(rendered) if item["metadata"]["name"] == "cdn-starling"}


def check_values() -> None:
    for values, disk in [
        ("", "15360MiB"),
        ("storage: {size: 5Gi}", "3840MiB"),
        ("storage: {size: 1.5Ti}", "1179648MiB"),
        ("storage: {size: 10G}", "7152MiB"),
        ("storage: {size: '1e10'}", "7152MiB"),
        ("cache: {disk: 50%}", "50%"),
    ]:
        assert f'"--disk={disk}"' in render(values=values), values

    objects = named_after_release(render(values=OTHER_VALUES))
    service = objects["Service"]["spec"]
    for key in ["loadBalancerIP", "loadBalancerClass", "ipFamilyPolicy"]:
        assert service[key] == yaml.safe_load(OTHER_VALUES)["service"][key]
    assert [port.get("nodePort") for port in service["ports"]] == [None, 30443, 30443, 30053, 30053]
    pod = objects["StatefulSet"]["spec"]["template"]
    assert pod["metadata"]["labels"] == service["selector"] | {"team": "edge"}
    assert pod["spec"]["priorityClassName"] == "high"
    assert "--http=0.0.0.0:8080,[::]:8080" in pod["spec"]["containers"][0]["args"]


def check_released_values(work: pathlib.Path) -> None:
    shutil.copytree(CHART, work / "chart")
    shutil.copy(pathlib.Path(__file__).with_name("released-values.yaml"), work / "chart/values.yaml")
    reused = run("helm", "template", "cdn", work / "chart", "--namespace=edge", "--set=existingSecret=own")
    assert reused == render("--set=existingSecret=own,cache.disk=15GiB")


def check_monitoring() -> None:
    objects = named_after_release(render(values="monitoring: {serviceMonitor: true, prometheusRule: true, labels: {a: b}}"))
    monitor, rules = objects["ServiceMonitor"], objects["PrometheusRule"]
    assert monitor["metadata"]["labels"]["a"] == rules["metadata"]["labels"]["a"] == "b"
    assert rules["spec"] == yaml.safe_load((PACKAGING / "monitoring/alerts.yml").read_text())
    labels = objects["Service"]["metadata"]["labels"]
    assert monitor["spec"]["selector"]["matchLabels"].items() <= labels.items()
    assert labels[monitor["spec"]["jobLabel"]] == "starling"


def check_compose() -> None:
    services = compose(PACKAGING / "compose.yaml", STARLING_COMMIT="1234abc")["services"]
    build = services["keys"]["build"]
    assert build["args"] == {"STARLING_COMMIT": "1234abc"}
    assert "\nARG STARLING_COMMIT\n" in pathlib.Path(build["context"], build["dockerfile"]).read_text()
    assert {port["host_ip"] for service in services.values() for port in service.get("ports", [])} == {"127.0.0.1"}


def check_release(work: pathlib.Path) -> None:
    run("actionlint", WORKSPACE / ".github/workflows/release.yml")
    # Each refusal comes before the build, so the script needs little of the sources.
    shutil.copytree(PACKAGING, work / "node/packaging")
    shutil.copy(WORKSPACE / "Cargo.toml", work)
    release = work / "node/packaging/release"
    client = work / "node/client/Cargo.toml"
    client.parent.mkdir()
    client.write_text('version = "0.0.1"\n')
    refused(f"node/client/Cargo.toml is not {VERSION}", release, "--tag", f"v{VERSION}")
    shutil.copy(WORKSPACE / "node/client/Cargo.toml", client)
    refused(f"the version in Cargo.toml is {VERSION}", release, "--tag", f"v{VERSION}1")
    (work / "CHANGELOG.md").write_text(f"## Unreleased\n## {VERSION}1\n")
    refused("CHANGELOG.md has no heading", release, "--tag", f"v{VERSION}")


with tempfile.TemporaryDirectory() as directory:
    check_chart(pathlib.Path(directory))
    check_values()
    check_released_values(pathlib.Path(directory))
    check_monitoring()
    check_compose()
    check_release(pathlib.Path(directory))
