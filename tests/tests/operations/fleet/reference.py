"""Runs every `console` example of the reference, and compares the output that it shows.

An example runs at lon-1, which has a certificate and the services `site` and `shop`. The last TOML before it is in effect: as the
service `site`, or else in the node's file. scenes.py has what an example needs beyond that. STARLING_GUIDES selects among `GROUPS`.
"""

import pathlib
import re
import shlex
import sys

import machines
import scenes
import transcript
from machines import ADDRESSES
from reader import (
    CREATE,
    SET_CERTIFICATE,
    check_mentions,
    follow_each,
    host,
    run,
    write_files,
)
from scenes import SCENES, Scene

PAGES = {page.stem: page.read_text() for page in sorted(pathlib.Path("docs/reference").glob("*.md"))}

# The pages of a group share their nodes, in this order. A page that damages a node comes last.
GROUPS = {
    "three-nodes": ["mesh", "why", "long-links", "projects", "audit", "checks", "doctor"],
    # This node begins without the certificate, and without `shop` and its DNS record.
    "bare-node": ["services", "memory", "peering", "disks", "certificates", "nginx", "problems"],
}
GROUPS["one-node"] = [name for name in PAGES if not any(name in group for group in GROUPS.values())]


def examples(name):
    """Yields each command of a page's `console` fences with its output, and with the TOML fences before it."""
    tomls = []
    for language, body in transcript.fences(PAGES[name]):
        if language == "toml":
            tomls = [*tomls, body]
        elif language == "console":
            for command, shown in transcript.commands(language, body):
                yield command, shown, tomls


def start(group):
    machines.start_internet()
    machines.start_origin(scenes.Origin)
    scenes.start_validator()
    labels = [""] if group == "bare-node" else ["", "*."]
    machines.start_resolver([f"{label}example.org. 60 IN A {ADDRESSES['lon-1']}" for label in labels])
    first = host("lon-1")
    write_files(scenes.FILES)
    if group == "bare-node":
        machines.start_authority(f"{machines.INTERNET}:53")
    first.run(CREATE)
    if group == "three-nodes":
        invitation = first.run("starling cluster invite --uses 2").split()[0]
        for pop in ["ams", "fra"]:
            host(f"{pop}-1").run(f"sudo starling join {invitation} --region eu --pop {pop}")
    if group != "bare-node":
        first.run(SET_CERTIFICATE)
        first.run(scenes.set_service("shop"))


def configure(toml):
    if toml.startswith("[") and not toml.startswith("[[rules]]"):
        # A table replaces the one of the same name.
        file = machines.DIR / "lon-1/starling/node.toml"
        tables = re.split(r"^(?=\[)", file.read_text(), flags=re.MULTILINE)
        file.write_text("".join(table for table in tables if table.partition("\n")[0] != toml.partition("\n")[0]) + toml)
        host("lon-1").run(scenes.RESTART)
    else:
        # The site keeps its own hosts and origin.
        rest = re.sub(r"\Ahosts = .*\norigins = .*\n", "", toml)
        write_files({"example.toml": scenes.SERVICE + rest})
        host("lon-1").run(scenes.set_service("site", "example.toml"))


def follow(group):
    start(group)
    wrong, in_effect = [], None
    for name in GROUPS[group]:
        values = {}
        for command, shown, tomls in examples(name):
            scene = next((scene for (page, part), scene in SCENES.items() if page == name and part in command), Scene())
            toml = (tomls[scene.toml_index] if tomls else "") + scene.rules
            if toml != in_effect:
                configure(toml)
                in_effect = toml
            scenes.perform(scene.before)
            if not run(scene.place, command, shown, scene.is_awaited, values, scene.may_fail):
                wrong.append(f"{name}.md: $ {command}\n{shown}")
            scenes.perform(scene.after)
    assert not wrong, "these commands fail, or do not print this:\n" + "\n".join(wrong)


def shell_mentions(page):
    """Yields the arguments of each `starling` command in the `sh` fences."""
    script = "".join(body for language, body in transcript.fences(page) if language == "sh").replace("\\\n", "")
    for line in re.findall(r"""(?:^|\| |&& |\$\()(?:sudo )?starling ((?:'[^']*'|"[^"]*"|[^\n|<>&;#)])+)""", script, re.MULTILINE):
        yield tuple(shlex.split(line))


def main():
    for name, page in PAGES.items():
        languages = [language for language, _ in transcript.fences(page)]
        assert languages.count("console") == page.count("```console"), f"{name}.md has a console fence that cannot be read"
    for name, part in SCENES:
        assert sum(part in command for command, _, _ in examples(name)) == 1, f"`{part}` must select one command of {name}.md"
    follow_each([*GROUPS, "mentions"])


if not sys.argv[6:]:
    main()
elif sys.argv[6] == "mentions":
    check_mentions({words for page in PAGES.values() for words in [*transcript.mentions(page), *shell_mentions(page)]})
else:
    follow(sys.argv[6])
