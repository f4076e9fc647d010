"""Two users log in and edit. MediaWiki purges at one node, as it would at Varnish."""

from common import NODES, Visitor, is_hit, until
from wiki import call, log_in, running

PAGE = "/index.php?title=Starlings"


def assert_own_pages(users: dict[str, Visitor], text: str) -> None:
    for node in NODES:
        for name, visitor in [*users.items(), (None, Visitor())]:
            page = visitor.get(node, PAGE).text
            assert text in page, (name, node)
            assert (f'"wgUserName":"{name}"' if name else '"wgUserName":null') in page, (name, node)


with running():
    users = {name: log_in(name, Visitor()) for name in ["Alice", "Bobby"]}
    for number, (node, name) in enumerate(zip(NODES, ["Alice", "Bobby", "Alice"])):
        text = f"Murmuration number {number}"
        answer = call(users[name], node, "edit", ("csrf", "token"), title="Starlings", text=text)
        assert answer["edit"]["result"] == "Success", answer
        for other in NODES:
            until(f"{other} shows the edit", lambda: text in Visitor().get(other, PAGE).text)
            until(f"{other} caches the page", lambda: is_hit(Visitor().get(other, PAGE)))
        assert_own_pages(users, text)
