"""Builds the files of a release from the binary under test, and opens each of them."""

import hashlib
import json
import os
import pathlib
import tarfile
import tempfile

from common import BINARY, PACKAGING, compose, refused, run

IMAGE = "registry.example.org/starling"


def digest(file: pathlib.Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def unpack_image(archive: pathlib.Path, root: pathlib.Path) -> dict:
    with tarfile.open(archive) as layout:

        def blob(descriptor: dict):
            return layout.extractfile("blobs/" + descriptor["digest"].replace(":", "/"))

        manifest = json.load(blob(json.load(layout.extractfile("index.json"))["manifests"][0]))
        [layer] = manifest["layers"]
        with tarfile.open(fileobj=blob(layer)) as files:
            assert files.getmember("var/lib/starling").uid == 65532
            files.extractall(root)
        return json.load(blob(manifest["config"]))["config"]


def check(work: pathlib.Path) -> None:
    out, version = work / "out", run(BINARY, "version").split()[1]
    run(PACKAGING / "release", "--binary", BINARY, "--image", IMAGE, "--out", out)
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=out).count("OK") == len(list(out.iterdir())) - 1 == 5
    [archive], [package], [image] = (out.glob(f"*{suffix}") for suffix in [".tar.gz", ".deb", ".oci.tar"])

    run("tar", "--extract", "--strip-components=1", "--file", archive, "--directory", work)
    run("dpkg-deb", "--extract", package, work / "package")
    assert unpack_image(image, work / "image")["User"] == "65532:65532"
    assert len({digest(work / path) for path in ["starling", "package/usr/bin/starling", "image/usr/bin/starling"]}) == 1
    assert run("unshare", "--map-root-user", f"--root={work}/image", "/usr/bin/starling", "version") == run(BINARY, "version")

    for page in ["docs/README.md", "docs/site/wordpress.md", "CHANGELOG.md"]:
        assert digest(work / page) == digest(work / "package/usr/share/doc/starling/manual" / page)

    licences = (work / "licences").read_text()
    assert "\ntokio " in licences and "Permission is hereby granted" in licences
    assert licences == (work / "image/usr/share/doc/starling/licences").read_text()
    assert licences == run("zcat", work / "package/usr/share/doc/starling/licences.gz")

    assert f'image: "{IMAGE}:{version}"' in run("helm", "template", out / f"starling-chart-{version}.tgz")
    for service in compose(out / "compose.yaml")["services"].values():
        assert service["image"] == f"{IMAGE}:{version}" and "build" not in service

    # The archive is enough to build the same package again, on a machine without Rust.
    path = ":".join(folder for folder in os.environ["PATH"].split(":") if not os.path.exists(f"{folder}/cargo"))
    build = [PACKAGING / "build", "--binary", work / "starling", "--out", work / "again"]
    without_rust = os.environ | {"PATH": path, "CARGO_HOME": str(work / "absent")}
    run(*build, env=without_rust)
    assert digest(work / "again" / package.name) == digest(package)
    (work / "licences").unlink()
    refused("beside the binary", *build, env=without_rust)


with tempfile.TemporaryDirectory() as directory:
    check(pathlib.Path(directory))
