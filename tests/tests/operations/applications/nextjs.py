"""Pages, their data for navigation, scripts, redirects and a personal page of a production build."""

import os
import re
import subprocess

from common import HOME, NODES, ORIGIN_PORT, TOOLS, Visitor, is_hit, serving, until

APPLICATION = HOME / "application"
NEXT = ["node", APPLICATION / "node_modules/next/dist/bin/next"]
ENVIRONMENT = os.environ | {"NEXT_TELEMETRY_DISABLED": "1"}
ORIGIN = f"127.0.0.1:{ORIGIN_PORT}"
FILES = {
    "package.json": "{}",
    "app/layout.js": "export default ({ children }) => <html><body>{children}</body></html>",
    "app/page.js": "import Link from 'next/link'; export default () => <Link href='/news'>Home</Link>",
    "app/news/page.js": "export const revalidate = 2; export default () => <p>{`Made at ${Date.now()}`}</p>",
    "app/me/page.js": """import { cookies } from 'next/headers'
        export default async () => <p>{`Hello ${(await cookies()).get('user')?.value ?? 'nobody'}`}</p>""",
    "app/login/route.js": """export const POST = async (request) =>
        new Response(null, { status: 303, headers: { location: '/me', 'set-cookie': `user=${await request.text()}` } })""",
}


def build() -> None:
    for name, text in FILES.items():
        (APPLICATION / name).parent.mkdir(parents=True, exist_ok=True)
        (APPLICATION / name).write_text(text)
    (APPLICATION / "node_modules").symlink_to(TOOLS / "next/node_modules")
    subprocess.run([*NEXT, "build"], cwd=APPLICATION, env=ENVIRONMENT, check=True)


def seen(node: str, target: str, headers: dict[str, str]) -> tuple:
    response = Visitor().get(node, target, headers=headers, allow_redirects=False)
    return response.status_code, response.headers.get("content-type"), response.headers.get("location"), response.content


def made_at(node: str) -> int:
    return int(re.search(r"Made at (\d+)", Visitor().get(node, "/news").text)[1])


build()
with serving([*NEXT, "start", "-H", "127.0.0.1", "-p", str(ORIGIN_PORT)], cwd=APPLICATION, env=ENVIRONMENT):
    scripts = re.findall(r'src="(/_next/static/[^"]+)"', Visitor().get(NODES[0], "/").text)
    assert scripts
    # A page and its data differ only in a header.
    requests = [("/", {}), ("/", {"rsc": "1"}), ("/", {"rsc": "1", "next-router-prefetch": "1"})]
    requests += [(target, {}) for target in ["/news/", "/absent", "/_next/static/absent.js", *scripts]]
    for target, headers in requests * 2:
        for node in NODES:
            assert seen(node, target, headers) == seen(ORIGIN, target, headers), (node, target, headers)
    for node in NODES:
        assert all(is_hit(Visitor().get(node, target)) for target in ["/", *scripts]), node
        first = made_at(node)
        until(f"{node} shows a regenerated page", lambda: made_at(node) > first)

    users = {name: Visitor() for name in ["alice", "bobby"]}
    for name, visitor in users.items():
        assert f"Hello {name}" in visitor.send(NODES[0], "POST", "/login", data=name).text
    for node in NODES * 2:
        for name, visitor in [*users.items(), ("nobody", Visitor())]:
            assert f"Hello {name}" in visitor.get(node, "/me").text, (name, node)
