"""What the programs in PHP share."""

import re

from lab import HOST, WORKSPACE, Site, free_port


def lines_of_guide(site: Site, name: str) -> str:
    """The lines that a guide gives for the application's own settings, with the lab's addresses."""
    lines = "".join(re.findall(r"```php\n(.*?)```", (WORKSPACE / f"docs/site/{name}.md").read_text(), re.DOTALL))
    return lines.replace("www.example.org", HOST).replace("203.0.113.11:80", site.purge_address).replace("203.0.113.11", "127.0.0.1")


def serve_php(site: Site, server_lines: str = "", env: dict | None = None) -> None:
    """Serves the folder `www`. nginx sends the static files, and PHP the rest."""
    port = free_port()
    site.serve("php", "-q", "-d", "opcache.enable_cli=1", "-S", f"127.0.0.1:{port}", "-t", "www", port=port, env={"PHP_CLI_SERVER_WORKERS": "4"} | (env or {}))
    site.serve_nginx(f"""
        root www;
        types {{ text/css css; text/javascript js; image/png png; image/gif gif; image/svg+xml svg; }}
        proxy_set_header Host $host;
        proxy_read_timeout 180s;
        location ~ \\.(css|js|png|gif|svg)$ {{ }}
        location / {{ proxy_pass http://127.0.0.1:{port}; {server_lines} }}
    """)
