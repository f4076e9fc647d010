"""Two users log in and edit. MediaWiki purges at one node, as it would at Varnish."""

import os
import subprocess

from common import HOME, NODES, ORIGIN_PORT, SITE, TOOLS, Visitor, is_hit, serving, until

WIKI = TOOLS / "mediawiki"
SETTINGS = HOME / "LocalSettings.php"
PASSWORD = "a password of the test"
PAGE = "/index.php?title=Starlings"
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


def log_in(name: str) -> Visitor:
    visitor = Visitor()
    fields = {"username": name, "password": PASSWORD, "loginreturnurl": SITE}
    answer = call(visitor, NODES[0], "clientlogin", ("login", "logintoken"), **fields)
    assert answer["clientlogin"]["status"] == "PASS", answer
    return visitor


def assert_own_pages(users: dict[str, Visitor], text: str) -> None:
    for node in NODES:
        for name, visitor in [*users.items(), (None, Visitor())]:
            page = visitor.get(node, PAGE).text
            assert text in page, (name, node)
            assert (f'"wgUserName":"{name}"' if name else '"wgUserName":null') in page, (name, node)


install()
with serving(["php", "-q", "-S", f"127.0.0.1:{ORIGIN_PORT}", "-t", WIKI], env=ENVIRONMENT):
    users = {name: log_in(name) for name in ["Alice", "Bobby"]}
    for number, (node, name) in enumerate(zip(NODES, ["Alice", "Bobby", "Alice"])):
        text = f"Murmuration number {number}"
        answer = call(users[name], node, "edit", ("csrf", "token"), title="Starlings", text=text)
        assert answer["edit"]["result"] == "Success", answer
        for other in NODES:
            until(f"{other} shows the edit", lambda: text in Visitor().get(other, PAGE).text)
            until(f"{other} caches the page", lambda: is_hit(Visitor().get(other, PAGE)))
        assert_own_pages(users, text)
