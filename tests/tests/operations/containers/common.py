"""What the scripts share. `STARLING_BINARY` names the binary, and the tools of the need `container_tools` are on the path."""

import json
import os
import pathlib
import subprocess
import time

WORKSPACE = pathlib.Path(__file__).resolve().parents[4]
PACKAGING = WORKSPACE / "node/packaging"
BINARY = pathlib.Path(os.environ["STARLING_BINARY"])
TIMEOUT_S = 60


def attempt(*command, **options) -> subprocess.CompletedProcess:
    return subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)


def run(*command, **options) -> str:
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def refused(reason: str, *command, **options) -> None:
    done = attempt(*command, **options)
    assert done.returncode != 0 and reason in done.stderr, f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}"


def until(what: str, observe, expected=True) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while (found := observe()) != expected:
        assert time.monotonic() < deadline, f"not yet: {what}; found {found}"
        time.sleep(0.1)


def example(first_line: str) -> str:
    """The block of the manual that begins with this line."""
    page = (WORKSPACE / "docs/reference/containers.md").read_text() + (PACKAGING / "README.md").read_text()
    return page[page.index(f"\n{first_line}\n") + 1 :].split("```")[0]


def render(*options: str, values: str = "", release: str = "cdn") -> str:
    return run("helm", "template", release, PACKAGING / "chart", "--namespace=edge", "--values=-", *options, input=values)


def compose(*files: pathlib.Path, **variables: str) -> dict:
    options = [f"--file={file}" for file in files]
    return json.loads(run("docker-compose", *options, "config", "--format=json", env={"PATH": os.environ["PATH"], **variables}))
