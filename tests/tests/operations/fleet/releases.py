"""Builds the packages, and publishes them on a static host."""

import os
import pathlib
import shutil
import subprocess
import threading

import origin
from machines import BINARY, DIR

HOST = "releases.example.org"
URL = f"https://{HOST}"
PUBLISHED = DIR / "published"
SIGNER = "releases@example.org"
ENDLESS, END = "/events", threading.Event()
FORMER_BINARY = os.environ.get("STARLING_FORMER_BINARY")
# The former binary gets the unit, the scripts and the guides of this commit, the release 0.4.0.
FORMER_COMMIT = "f36359c7"


def build_current(out):
    subprocess.check_call(["node/packaging/build", "--binary", BINARY, "--out", out])
    subprocess.check_call(["node/packaging/rpm", *out.glob("*.deb"), out])


def build_former(out):
    sources = DIR / "former-sources"
    sources.mkdir()
    subprocess.run(["tar", "--extract"], input=subprocess.check_output(["git", "archive", FORMER_COMMIT]), cwd=sources, check=True)
    shutil.copy(FORMER_BINARY, sources / "starling")
    # The real licences need the crates of that commit, which only the internet may have.
    (sources / "licences").write_text("This package is only for a test.\n")
    subprocess.check_call([sources / "node/packaging/build", "--binary", sources / "starling", "--out", out])
    shutil.rmtree(sources)


def publish(packages):
    """Adds the packages of a directory to the repository."""
    # The path of the agent's socket must be short.
    keyring = pathlib.Path("/run/gnupg")
    variables = os.environ | {"GNUPGHOME": str(keyring)}
    if not keyring.exists():
        keyring.mkdir(mode=0o700)
        subprocess.check_call(["gpg", "--batch", "--passphrase=", "--quick-generate-key", SIGNER, "ed25519", "sign"], env=variables)
    shutil.copytree(packages, PUBLISHED, copy_function=os.link, dirs_exist_ok=True)
    subprocess.check_call(["node/packaging/repository", PUBLISHED, SIGNER, URL], env=variables)


class Origin(origin.Origin):
    """The site's origin is also the static host. Like an object store, that one does not normalise paths."""

    def do_GET(self):
        if self.path == ENDLESS:
            self.send_response(200)
            self.send_header("content-type", "text/event-stream")
            self.end_headers()
            while not END.wait(0.5):
                self.wfile.write(b":\n")
            self.wfile.write(b"end\n")
            return
        if self.headers["host"] != HOST:
            super().do_GET()
            return
        file = {f"/{file.name}": file for file in PUBLISHED.iterdir()}.get(self.path)
        body = file.read_bytes() if file else b""
        self.send_response(200 if file else 404)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
