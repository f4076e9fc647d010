"""Runs the sections of README.md that the last arguments name, and compares the output that they show.

The commands run as an ordinary user, in a clone whose release binaries are those of the tests.
"""

import contextlib
import pathlib
import re
import shutil
import sys

import machines
import transcript
from machines import BINARY, DIR, HOME, INTERNET, LOGS, SITE
from origin import Origin
from reader import check_mentions, host, run

README = pathlib.Path("README.md").read_text()
SECTIONS = dict(re.findall(r"^### (.+)\n((?:(?!##).*\n)*)", README, re.MULTILINE))
PLACE = "lon-1"

# The README tells its reader to wait for what this command shows. All others get one attempt.
AWAITED = "starling regions"


def make_clone():
    """Gives the user the testbed's scripts and topologies, with a `testbed/build` that builds nothing."""
    shutil.copytree("cluster-configs", HOME / "cluster-configs")
    shutil.copytree("testbed", HOME / "testbed", ignore=shutil.ignore_patterns("src", "sim"))
    (HOME / "testbed/build").write_text("#!/bin/sh\n")

    # A link would not do, because the user may be unable to enter the directory of the build.
    release = HOME / "target/release"
    release.mkdir(parents=True)
    machines.shell(f"mount --bind '{BINARY.parent}' {release}")


def prepare_host():
    machine = host(PLACE)
    with open(DIR / PLACE / "hosts", "a") as names:
        names.write(f"{INTERNET} {SITE}\n")
    # Chaos runs `cc`, which Debian links through this directory.
    (DIR / PLACE / "alternatives").mkdir()
    with contextlib.suppress(FileNotFoundError):
        shutil.copy("/etc/alternatives/cc", DIR / PLACE / "alternatives", follow_symlinks=False)
    # The default directory may hold a developer's testbed.
    machine.run("export STARLING_TESTBED=~/bed")


def for_any_node(shown):
    """Leaves open what chance decides: the owner of an object with the way to it, and the order of voters and of a receipt."""
    shown = re.sub(r"^cache-status: n\d(;[^,\n]*).*", r"cache-status: n…\1…", shown, flags=re.MULTILINE)
    shown = shown.replace("n1, n2, n3", "n…, n…, n…")
    return re.sub(r"^n\d(?= +\d+ ms$)", "n…", shown, flags=re.MULTILINE)


def await_all_nodes():
    """A node revalidates its cache until it has caught up, which can take a moment longer than the first node shows."""
    for port in [9001, 9002, 9003]:
        run(PLACE, f"starling ready --admin http://127.0.0.1:{port}", "ready", is_awaited=True, values={})


def follow(heading):
    fences = transcript.fences(SECTIONS[heading])
    steps = [step for language, body in fences for step in transcript.commands(language, body)]
    assert steps, f"`{heading}` has no command"

    wrong = []
    for command, shown in steps:
        is_awaited = command.startswith(AWAITED)
        if not run(PLACE, command, for_any_node(shown), is_awaited, values={}):
            wrong.append(f"$ {command}\n{shown}")
        if is_awaited:
            await_all_nodes()
    return wrong


def main():
    check_mentions(transcript.mentions(README))
    machines.start_internet()
    machines.start_origin(Origin)
    make_clone()
    prepare_host()

    try:
        wrong = [step for heading in sys.argv[6:] for step in follow(heading)]
    finally:
        for log in [*HOME.glob("*.log"), *HOME.glob("bed-chaos/seed-*/*.log")]:
            shutil.copy(log, LOGS)
    assert not wrong, "these commands fail, or do not print this:\n" + "\n".join(wrong)


main()
