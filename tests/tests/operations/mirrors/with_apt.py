"""apt updates its lists and downloads a package, before and after the archive changes."""

import email.utils
import gzip
import hashlib
import subprocess

from common import FILES, MIB, ORIGIN_PORT, SITE, at_each_node, new_folder, noise, run, serve, write


def publish(version: int, by_hash: str) -> bytes:
    tree, name = new_folder(), f"pool/main/b/big/big_{version}_all.deb"
    control = f"Package: big\nVersion: {version}\nArchitecture: all\nMaintainer: A <a@site.test>\nDescription: noise\n"
    write(tree / "DEBIAN/control", control).parent.chmod(0o755)
    write(tree / "usr/share/big", noise(12 * MIB))
    subprocess.run(["dpkg-deb", "-Znone", "--build", tree, write(FILES / "debian" / name, b"")], check=True)
    package, suite = (FILES / "debian" / name).read_bytes(), FILES / "debian/dists/stable"
    index = f"{control}Filename: {name}\nSize: {len(package)}\nSHA256: {hashlib.sha256(package).hexdigest()}\n".encode()
    release = f"Suite: stable\nDate: {email.utils.formatdate(usegmt=True)}\nAcquire-By-Hash: {by_hash}\n"
    release += "Architectures: all\nComponents: main\nSHA256:\n"
    for file, content in {"Packages": index, "Packages.gz": gzip.compress(index)}.items():
        digest = hashlib.sha256(content).hexdigest()
        write(suite / "main/binary-all" / (f"by-hash/SHA256/{digest}" if by_hash == "yes" else file), content)
        release += f" {digest} {len(content)} main/binary-all/{file}\n"
    write(suite / "Release", release)
    return package


def download(node: str) -> None:
    # apt reads nothing of this machine's own configuration or state.
    root = new_folder()
    write(root / "etc/apt/sources.list", f"deb [trusted=yes arch=all] {SITE}/debian stable main\n")
    for folder in ["var/lib/apt/lists/partial", "var/cache/apt/archives/partial"]:
        (root / folder).mkdir(parents=True)
    status = write(root / "status", "")
    config = write(root / "apt.conf", f'Dir "{root}";\nDir::State::status "{status}";\nAPT::Sandbox::User "root";\n')
    run(node, ["apt-get", "--error-on=any", "update"], root, APT_CONFIG=config)
    run(node, ["apt-get", "download", "big"], root, APT_CONFIG=config)
    assert (root / f"big_{version}_all.deb").read_bytes() == package


serve(ORIGIN_PORT)
for version, by_hash in enumerate(["no", "no", "yes"]):
    package = publish(version, by_hash)
    at_each_node(download, len(package))
