"""skopeo pushes to and pulls from a registry that wants a token even for public images, and redirects to a storage."""

import base64
import gzip
import hashlib
import itertools
import json
import os
import socket
import subprocess
import time
import urllib.parse

from common import FILES, HOME, MIB, NODES, ORIGIN_PORT, STORAGE_PORT, TIMEOUT_S, TOOLS
from common import Files, at_each_node, new_folder, noise, run, serve, status_of, write

OCI = "application/vnd.oci.image"
STORAGE = f"http://127.0.0.1:{STORAGE_PORT}"
OWNER = "ann:secret"
LAYER_BYTES = 12 * MIB


def token(repositories: list[str], actions: list[str]) -> str:
    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    head = {"typ": "JWT", "alg": "RS256", "x5c": ["".join((HOME / "cert.pem").read_text().splitlines()[1:-1])]}
    access = [{"type": "repository", "name": name, "actions": actions} for name in repositories]
    claims = {"iss": "test", "aud": "test", "exp": int(time.time()) + 3_600, "jti": noise(8).hex(), "access": access}
    text = ".".join(encode(json.dumps(part).encode()) for part in [head, claims])
    signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", HOME / "key.pem"], input=text.encode())
    return f"{text}.{encode(signature)}"


class StorageAndTokens(Files):
    def do_GET(self) -> None:
        if not self.path.startswith("/token?"):
            assert "authorization" not in self.headers
            return super().do_GET()
        asked = [scope.split(":")[1] for scope in urllib.parse.parse_qs(self.path.split("?")[1]).get("scope", [])]
        is_owner = self.headers["authorization"] == f"Basic {base64.b64encode(OWNER.encode()).decode()}"
        granted = token(asked, ["pull", "push"]) if is_owner else token(["public"], ["pull"])
        self.reply(200, {}, json.dumps({"token": granted}).encode())


def skopeo(node: str, arguments: list, fails: bool = False) -> str:
    copy = ["skopeo", "--insecure-policy", "copy", "--src-tls-verify=false", "--dest-tls-verify=false"]
    return run(node, copy + arguments, fails=fails, REGISTRY_AUTH_FILE=HOME / "auth.json")


def push() -> bytes:
    def blob(kind: str, content: bytes) -> dict:
        digest = write(folder / hashlib.sha256(content).hexdigest(), content).name
        return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    folder, layer = new_folder(), noise(LAYER_BYTES)
    config = {"os": "linux", "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}}
    image = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json"}
    image["config"] = blob("config.v1+json", json.dumps(config).encode())
    image["layers"] = [blob("layer.v1.tar+gzip", gzip.compress(layer, 0))]
    file = write(folder / "manifest.json", json.dumps(image))
    skopeo(NODES[0], ["--dest-creds", OWNER, f"dir:{folder}", f"docker://site.test/{name}:latest"])
    return file.read_bytes()


def pull(node: str) -> None:
    """skopeo checks the digests of the blobs."""
    folder, login = new_folder(), ["--src-creds", OWNER] if name == "private" else []
    skopeo(node, [*login, f"docker://site.test/{name}:latest", f"dir:{folder}"])
    assert (folder / "manifest.json").read_bytes() == manifest


def check_strangers(node: str) -> None:
    assert "denied" in skopeo(node, ["docker://site.test/private:latest", f"dir:{new_folder()}"], fails=True)
    layer, public = json.loads(manifest)["layers"][0]["digest"], {"authorization": f"Bearer {token(['public'], ['pull'])}"}
    paths = ["manifests/latest", f"manifests/sha256:{hashlib.sha256(manifest).hexdigest()}", f"blobs/{layer}"]
    owner = {"authorization": f"Bearer {token(['private'], ['pull'])}"}
    for path, method in itertools.product(paths, ["GET", "HEAD"]):
        for fields, status in [(owner, 200), ({}, 401), (public, 401), (public | {"range": "bytes=0-9"}, 401)]:
            assert status_of(node, method, f"/v2/private/{path}", fields | {"accept": f"{OCI}.manifest.v1+json"}) == status
    assert status_of(node, "GET", f"/v2/public/blobs/{layer}", public) == 404


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", ORIGIN_PORT)) == 0


run(NODES[0], "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout key.pem -out cert.pem".split())
settings = {
    "version": "0.1",
    "log": {"level": "error"},
    "http": {"addr": f"127.0.0.1:{ORIGIN_PORT}"},
    "storage": {"filesystem": {"rootdirectory": str(FILES)}},
    "middleware": {"storage": [{"name": "redirect", "options": {"baseurl": STORAGE}}]},
    "auth": {"token": {"realm": f"{STORAGE}/token", "service": "test", "issuer": "test", "rootcertbundle": f"{HOME}/cert.pem"}},
}
serve(STORAGE_PORT, StorageAndTokens)
os.environ["PATH"] += f":{TOOLS}/bin"
with subprocess.Popen(["docker-registry", "serve", write(HOME / "registry.yml", json.dumps(settings))]) as registry:
    try:
        deadline = time.monotonic() + TIMEOUT_S
        while not is_listening():
            assert registry.poll() is None and time.monotonic() < deadline, "the registry does not listen"
            time.sleep(0.05)
        # The second round moves the tag of the first.
        for name in ["public", "public", "private"]:
            manifest = push()
            at_each_node(pull, LAYER_BYTES)
        for node in NODES:
            check_strangers(node)
    finally:
        registry.kill()
