"""Installs and runs MediaWiki, and calls its API."""

import os
import subprocess

from common import HOME, NODES, ORIGIN_PORT, SITE, TOOLS, Visitor, serving

WIKI = TOOLS / "mediawiki"
SETTINGS = HOME / "LocalSettings.php"
PASSWORD = "a password of the test"
ENVIRONMENT = os.environ | {"MW_CONFIG_FILE": str(SETTINGS), "PHP_CLI_SERVER_WORKERS": "4"}


def maintain(script: str, *arguments: str) -> None:
    subprocess.run(["php", WIKI / "maintenance" / script, *arguments], env=ENVIRONMENT, check=True)


def install() -> None:
    options = {"dbtype": "sqlite", "dbpath": HOME, "confpath": HOME, "server": SITE, "scriptpath": "", "pass": PASSWORD}
    maintain("install.php", *(word for key, value in options.items() for word in (f"--{key}", str(value))), "Birds", "Alice")
    with SETTINGS.open("a") as settings:
        settings.write(f"$wgUseCdn = true; $wgCdnServers = ['{NODES[0]}']; $wgArticlePath = '/index.php?title=$1';\n")
        settings.write("$wgCacheDirectory = getenv('HOME'); $wgEnableEmail = false;\n")
    maintain("createAndPromote.php", "Bobby", PASSWORD)


def call(visitor: Visitor, node: str, action: str, token: tuple[str, str], **fields: str) -> dict:
    """Gets the token at one node, and spends it at the next."""
    kind, field = token
    tokens = visitor.get(node, f"/api.php?action=query&meta=tokens&type={kind}&format=json").json()["query"]["tokens"]
    form = {"action": action, "format": "json", field: tokens[f"{kind}token"], **fields}
    return visitor.send(NODES[NODES.index(node) - 1], "POST", "/api.php", data=form).json()


def log_in(name: str, visitor: Visitor) -> Visitor:
    fields = {"username": name, "password": PASSWORD, "loginreturnurl": SITE}
    answer = call(visitor, NODES[0], "clientlogin", ("login", "logintoken"), **fields)
    assert answer["clientlogin"]["status"] == "PASS", answer
    return visitor


def running():
    install()
    return serving(["php", "-q", "-S", f"127.0.0.1:{ORIGIN_PORT}", "-t", WIKI], env=ENVIRONMENT)
