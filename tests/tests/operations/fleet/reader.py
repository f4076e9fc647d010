"""Does what a reader of the manual does: runs its commands on the machines, and compares their output."""

import concurrent.futures
import functools
import os
import re
import shutil
import subprocess
import sys

import transcript
from machines import ADDRESSES, BINARY, CERT, DIR, HOME, KEY, LOGS, SITE, Host, until

SITE_FILE = f'hosts = ["{SITE}"]\norigins = ["https://origin.example.org"]\n'
CREATE = "sudo starling cluster create --region eu --pop lon"
SET_CERTIFICATE = "starling certificates set own fullchain.pem privkey.pem"


@functools.cache
def host(place):
    made = Host(place.split()[-1], (ADDRESSES | {"your laptop": "203.0.113.99", "the origin": "203.0.113.98"})[place])
    if place == "the origin":
        # Its commands come from the origin's own address.
        made.enter.remove("--net")
    return made


def write_files(files):
    for file, text in files.items():
        (HOME / file).write_text(text)
        shutil.chown(HOME / file, 1000)


def check_mentions(mentions):
    """These commands do not run, but their subcommands and flags must exist."""
    for words in mentions:
        arguments = words if words[0] == "help" else [*words, "--help"]
        done = subprocess.run([BINARY, *arguments], capture_output=True, text=True, check=False)
        assert not re.search("unexpected argument|unrecognized subcommand", done.stderr), f"starling {' '.join(words)}: {done.stderr}"


def run(place, command, shown, is_awaited, values, may_fail=False):
    """Returns whether the command does what the page shows. Without `may_fail`, it may fail only with an error that is shown."""
    for short, real in values.items():
        command = command.replace(short, real)

    def agrees():
        code, output = host(place).attempt(command)
        found = transcript.compare(shown, output)
        values.update(found or {})
        return found is not None and (code == 0 or may_fail or re.search("^(starling: |FAILURE)", shown, re.MULTILINE))

    return until(f"`{command}` prints:\n{shown}", agrees) if is_awaited else agrees()


def passes_in_namespaces(name):
    for root in [DIR, LOGS]:
        (root / name).mkdir(parents=True, exist_ok=True)
    for file in ["ca.pem", "city.mmdb"]:
        shutil.copy(DIR / file, DIR / name)
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    script = [sys.executable, "-B", sys.argv[0], BINARY, DIR / name, CERT, KEY, LOGS / name, name]
    log = LOGS / name / "transcript.log"
    with open(log, "w") as out:
        code = subprocess.call([*unshare, *script], stdout=out, stderr=out)
    print(f"FAILED {name}\n{log.read_text()[-6000:]}" if code else f"ok {name}", flush=True)
    return code == 0


def follow_each(names):
    """Runs the calling script again for each name that STARLING_GUIDES selects, with that name as its last argument."""
    names = [name for name in names if re.search(os.environ.get("STARLING_GUIDES", ""), name)]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        failed = [name for name, passed in zip(names, pool.map(passes_in_namespaces, names)) if not passed]
    assert names and not failed, failed
