"""Builds the files of a release from the binary under test, and opens each of them."""

import hashlib
import json
import os
import pathlib
import re
import tarfile
import tempfile

from common import BINARY, PACKAGING, compose, refused, run

IMAGE = "registry.example.org/starling"
SIGNER = "releases@example.org"
URL = "https://releases.example.org"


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


def check_signatures(work: pathlib.Path, out: pathlib.Path) -> None:
    """The published key alone verifies each signature."""
    run("gpg", "--dearmor", "--output", work / "public.gpg", out / "starling.asc")
    verify = ["gpgv", "--keyring", work / "public.gpg"]
    run(*verify, out / "InRelease")
    run(*verify, out / "SHA256SUMS.asc", out / "SHA256SUMS")
    refused("BAD signature", *verify, out / "SHA256SUMS.asc", out / "Packages")

    rpmkeys = ["rpmkeys", "--dbpath", work / "rpm-keys"]
    run(*rpmkeys, "--import", out / "starling.asc")
    assert "signatures OK" in run(*rpmkeys, "--checksig", *out.glob("*.rpm"))


def check_rpm(package: pathlib.Path, binary: pathlib.Path) -> None:
    query = ["rpm", "--dbpath", binary.with_name("rpm-keys"), "--query", "--package", package]
    assert f"/usr/bin/starling {digest(binary)}\n" in run(*query, "--queryformat", "[%{FILENAMES} %{FILEDIGESTS}\n]")
    symbol_version = re.compile(r"GLIBC(?:XX)?_[\d.]+")
    needed = set(symbol_version.findall(run("objdump", "--dynamic-syms", binary)))
    assert needed and needed <= set(symbol_version.findall(run(*query, "--requires")))


def check_bill(bill: pathlib.Path) -> None:
    listed = {component["purl"].partition("@")[0] for component in json.loads(bill.read_text())["components"]}
    # These belong to the node, the worker, the dashboard and the API of functions.
    assert {"pkg:cargo/tokio", "pkg:cargo/wasmtime", "pkg:npm/preact", "pkg:npm/%40formatjs/intl-locale"} <= listed
    assert "pkg:cargo/proptest" not in listed


def check(work: pathlib.Path) -> None:
    out, version = work / "out", run(BINARY, "version").split()[1]
    release = [PACKAGING / "release", "--binary", BINARY, "--image", IMAGE, "--out", out]
    signed_release = [*release, "--sign", SIGNER, "--url", URL]
    refused("need each other", *release, "--sign", SIGNER)
    refused("gpg cannot sign", *signed_release)
    run("gpg", "--batch", "--passphrase=", "--quick-generate-key", SIGNER, "rsa4096", "sign", "never")
    run(*signed_release)
    refused("raise the version", *signed_release)
    refused("is a signed repository", *release)

    summed = set(re.findall(r"(.+): OK", run("sha256sum", "--check", "SHA256SUMS", cwd=out)))
    others = {"SHA256SUMS", "SHA256SUMS.asc", "InRelease", "Packages", "starling.asc", "starling.sources"}
    assert len(summed) == 7 and {file.name for file in out.iterdir()} == summed | others
    check_signatures(work, out)
    check_bill(*out.glob("*.cdx.json"))
    [archive], [package], [image] = (out.glob(f"*{suffix}") for suffix in [".tar.gz", ".deb", ".oci.tar"])

    run("tar", "--extract", "--strip-components=1", "--file", archive, "--directory", work)
    run("dpkg-deb", "--extract", package, work / "package")
    assert unpack_image(image, work / "image")["User"] == "65532:65532"
    assert len({digest(work / path) for path in ["starling", "package/usr/bin/starling", "image/usr/bin/starling"]}) == 1
    assert run("unshare", "--map-root-user", f"--root={work}/image", "/usr/bin/starling", "version") == run(BINARY, "version")
    check_rpm(*out.glob("*.rpm"), work / "starling")

    for page in ["docs/README.md", "docs/site/wordpress.md", "CHANGELOG.md"]:
        assert digest(work / page) == digest(work / "package/usr/share/doc/starling/manual" / page)

    licences = (work / "licences").read_text()
    assert "\ntokio " in licences and "Permission is hereby granted" in licences
    assert licences == (work / "image/usr/share/doc/starling/licences").read_text()
    assert licences == run("zcat", work / "package/usr/share/doc/starling/licences.gz")

    rendered = run("helm", "template", out / f"starling-chart-{version}.tgz", "--set=monitoring.prometheusRule=true")
    assert f'image: "{IMAGE}:{version}"' in rendered and "StarlingNodeGone" in rendered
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
    # The agent of gpg ends when this directory is removed.
    os.environ["GNUPGHOME"] = directory
    check(pathlib.Path(directory))
