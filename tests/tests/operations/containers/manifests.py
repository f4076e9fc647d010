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
service: {type: LoadBalancer, annotations: {a: b}}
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
    rendered.write_text("".join(render(values=values) for values in ["", example("# values.yaml"), OTHER_VALUES]))
    validate = pathlib.Path(sys.executable).with_name("kubernetes-validate")
    passed = run(validate, "--strict", "--kubernetes-version=1.30", rendered).count(" passed for resource ")
    assert passed == len(list(yaml.safe_load_all(rendered.read_text()))) == 23
    assert "cdn-starling-keys" not in render(values=OTHER_VALUES)
    refused("replica", "helm", "template", CHART, "--set=replica=5")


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
    refused(f"the version in Cargo.toml is {VERSION}", release, "--tag", f"v{VERSION}1")
    (work / "CHANGELOG.md").write_text(f"## Unreleased\n## {VERSION}1\n")
    refused("CHANGELOG.md has no heading", release, "--tag", f"v{VERSION}")


with tempfile.TemporaryDirectory() as directory:
    check_chart(pathlib.Path(directory))
    check_compose()
    check_release(pathlib.Path(directory))
