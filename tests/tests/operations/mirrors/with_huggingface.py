"""huggingface_hub downloads from a mock of the Hub, which redirects small files to itself and weights to a storage."""

import hashlib
import pathlib

from common import FILES, MIB, NODES, ORIGIN_PORT, SITE, STORAGE_PORT, TOOLS
from common import Files, at_each_node, new_folder, noise, run, serve, status_of, write

CLIENT = """
import sys, huggingface_hub
for name in ["model.safetensors", "config.json"]:
    print(huggingface_hub.hf_hub_download(sys.argv[1], name, token=sys.argv[2] or False))
"""


class Hub(Files):
    def do_GET(self) -> None:
        fields = {"x-repo-commit": commit, "vary": "Origin, Accept"}
        if "/gated/" in self.path and not self.headers.get("authorization", "").startswith("Bearer hf_member"):
            self.reply(401, {"x-error-code": "GatedRepo"})
        elif self.path.startswith("/api/resolve-cache/"):
            self.reply(200, fields | {"etag": f'"{commit}"', "content-type": "text/plain"}, b"{}" * 1_000)
        elif self.path.endswith("config.json"):
            self.reply(307, fields | {"location": f"/api/resolve-cache/models/{model}/{commit}/config.json"})
        elif self.path.endswith("model.safetensors"):
            fields |= {"x-linked-etag": f'"{digest}"', "x-linked-size": len(weights), "cache-control": "no-store"}
            fields |= {"x-xet-hash": digest, "link": f'<{SITE}/api/xet-read-token>; rel="xet-auth"'}
            self.reply(302, fields | {"location": f"http://127.0.0.1:{STORAGE_PORT}/{digest}?Signature={noise(4).hex()}"})
        else:
            self.reply(404, {})


def client(node: str, token: str, fails: bool = False) -> str:
    command = [TOOLS / "huggingface/bin/python", "-c", CLIENT, model, token]
    return run(node, command, fails=fails, HF_ENDPOINT=SITE, HF_HOME=new_folder(), HF_HUB_DISABLE_TELEMETRY="1")


def download(node: str) -> None:
    token = "" if (model, node) == ("org/open", NODES[1]) else f"hf_member{NODES.index(node)}"
    large, small = map(pathlib.Path, client(node, token).split())
    assert (large.parent.name, large.resolve().name) == (commit, digest), large
    assert large.read_bytes() == weights and small.read_bytes() == b"{}" * 1_000


serve(ORIGIN_PORT, Hub)
serve(STORAGE_PORT)
# The second round moves the branch of the first.
for model in ["org/open", "org/open", "org/gated"]:
    commit, weights = noise(20).hex(), noise(12 * MIB)
    digest = write(FILES / hashlib.sha256(weights).hexdigest(), weights).name
    at_each_node(download, len(weights))
assert "GatedRepoError" in client(NODES[0], "hf_stranger", fails=True)
for node in NODES:
    for fields in [{}, {"authorization": "Bearer hf_stranger"}]:
        assert status_of(node, "GET", "/org/gated/resolve/main/model.safetensors", fields) == 401
