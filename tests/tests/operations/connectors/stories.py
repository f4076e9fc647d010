"""What operators and visitors do with connectors. The arguments are the binary, a directory for logs, and the name of a story."""

import concurrent.futures
import hashlib
import http.client
import os
import pathlib
import re
import socket
import sys

import network
from network import NUMBERS, TIMEOUT_S, Node, Process, connect, start_mesh, until
from origin import FILE, Origin

OFFICE = 'origins = ["connector://office"]\n'
VISITORS = concurrent.futures.ThreadPoolExecutor(100)


def is_cut_off(response):
    try:
        while response.read(1 << 20):
            pass
    except (http.client.IncompleteRead, ConnectionError):
        return True
    return False


def open_websocket(node):
    stream = socket.create_connection((node.address, 80), TIMEOUT_S).makefile("rwb", 0)
    stream.write(b"GET /socket HTTP/1.1\r\nHost: wiki.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
    assert b" 101 " in stream.readline()
    http.client.parse_headers(stream)
    stream.write(b"echo\n")
    assert stream.readline() == b"echo\n"
    return stream


def hold(nodes, origins, kind, count):
    """Starts requests, and waits until the origins hold them all."""
    for origin in origins:
        origin.held.clear()
        origin.released.clear()
    paths = {f"/{kind}/{next(NUMBERS)}" for _ in range(count)}
    visits = [VISITORS.submit(nodes[at % len(nodes)].fetch, path) for at, path in enumerate(paths)]
    until(f"{count} requests have arrived", lambda: paths <= {path for origin in origins for path in origin.held})
    return visits


def release(origins, visits):
    for origin in origins:
        origin.released.set()
    return {visit.result() for visit in visits}


def a_connector_is_an_origin_like_any_other():
    node, origin = Node(1), Origin("first")
    token = node.create("office")
    assert node.connector()["state"] == "waiting"
    connector = connect(token, origin.url).wait_for("connected")
    node.serve(OFFICE)
    assert node.fetch() == "first"
    assert re.search(rf"office +wiki +connected +198.51.100.2 +{origin.url} +1", node.run("connectors"))
    assert 'starling_connector_sessions{connector="office"} 1' in node.api("/metrics")
    assert node.open("/moved").headers["Location"] == "/new"
    open_websocket(node).close()

    assert node.fetch("/closed") == FILE
    broken = node.open("/reset")
    origin.released.set()
    assert is_cut_off(broken), "a reset does not look like the end of a body"

    # More requests than there are spares, and an upload, pass a download that nobody reads.
    with node.open("/endless"):
        assert release([origin], hold([node], [origin], "held", 80)) == {"first"}
        upload = os.urandom(20 << 20)
        assert node.fetch(body=upload) == hashlib.sha256(upload).hexdigest()

    visits = hold([node], [origin], "held", 1)
    connector.terminate()
    until("the node knows of the stop", lambda: "stopped" in (node.connector()["cause"] or ""))
    assert node.fetch() == 502, "a stopping connector gets no new request, even on a kept connection"
    assert release([origin], visits) == {"first"}
    assert connector.wait(TIMEOUT_S) == 0

    # The first connector has no server behind it. Even a POST goes on to the second.
    connect(token, "http://127.0.0.1:3000").wait_for("connected")
    connect(node.create("spare"), Origin("spare", path=os.path.abspath("spare.sock")).url).wait_for("connected")
    both = 'origins = ["connector://office", { url = "connector://spare", priority = 1 }]\n'
    node.serve(both)
    assert node.fetch(body=b"form") == hashlib.sha256(b"form").hexdigest()
    assert re.search("cannot reach http://127.0.0.1:3000: .*Connection refused", node.connector()["cause"])
    node.serve(both + 'health.interval = "200ms"')
    node.process.wait_for("origin is unhealthy")
    assert node.fetch() == "spare"
    returned = Origin("returned", port=3000)
    until("the first origin is back", lambda: node.fetch() == "returned")
    assert returned.hosts == {"wiki.test"}

    # From here on, only a proxy leads out.
    network.block("tcp dport 443")
    pathlib.Path("proxy.conf").write_text("Port 3128\nListen 203.0.113.80\nConnectPort 443\nBasicAuth ann se-cret\n")
    Process("proxy", ["tinyproxy", "-d", "-c", "proxy.conf"])
    token, secure = node.create("secure"), Origin("secure", is_tls=True)
    connect(token, secure.url, "--proxy=203.0.113.80:3128").wait_for("407")
    connect(token, secure.url, HTTPS_PROXY="http://ann:se%2Dcret@203.0.113.80:3128").wait_for("connected")
    node.serve('origins = ["connector://secure"]')
    assert node.fetch() == 502
    assert "connector+https://" in node.connector("secure")["cause"]
    node.serve('origins = ["connector+https://secure"]')
    assert node.fetch() == 502, "the origin's certificate is verified"
    node.serve(f'origins = ["connector+https://secure"]\norigin.ca = """{pathlib.Path("cert.pem").read_text()}"""')
    assert node.fetch() == "secure"


def a_connector_serves_only_its_services_until_it_is_revoked():
    node, origin = Node(1), Origin("wiki")
    node.serve(OFFICE)
    node.serve(OFFICE, service="blog")
    own, other = ["--token=" + node.run("tokens", "create", name, "--scope=edit,read", "--service", name) for name in ["wiki", "blog"]]
    token = node.create("office", own)
    connector = connect(token, origin.url).wait_for("connected")
    assert (node.fetch(), node.fetch(service="blog")) == ("wiki", 502)
    assert "was not created for the service blog" in node.run("doctor", code=1)
    assert origin.hosts == {"wiki.test"}

    assert "office" not in node.run("connectors", other)
    assert "no connector" in node.run("connectors", "revoke", "office", other, code=1)
    assert "may edit" in node.run("connectors", "create", "mine", "--service=blog,wiki", other, code=1)
    assert "exists" in node.run("connectors", "create", "office", "--service=blog", other, code=1)
    assert "lower-case" in node.run("connectors", "create", "Office:80", "--service=wiki", code=1)
    assert "name alone" in node.run("services", "set", "a", "-", text='hosts = ["a.test"]\norigins = ["connector://office:22"]', code=1)
    assert connect(token[:-9], origin.url).wait_for("incomplete").wait() == 1
    assert connect(token, origin.url + "/wiki").wait_for("whole server").wait() == 2

    # The node ends the connections itself, so the connector is frozen meanwhile.
    stream = open_websocket(node)
    network.shell(f"kill -STOP {connector.pid}")
    node.run("connectors", "revoke", "office", own)
    assert stream.readline() == b""
    assert node.fetch() == 502
    network.shell(f"kill -CONT {connector.pid}")
    connector.wait_for("revoked")

    node.create("office")
    connect(token, origin.url).wait_for("does not know this token")
    assert node.connector()["instances"] == []


def no_get_fails_when_a_connector_or_a_node_dies():
    nodes, origins = start_mesh(), [Origin("one"), Origin("two")]
    # The third node has to dial through the others.
    network.block(f"ip daddr {nodes[2].address}")
    token = nodes[0].create("office")
    one, two = [connect(token, origin.url).wait_for("connected", 2) for origin in origins]
    nodes[0].serve(OFFICE)
    until("all nodes serve", lambda: all(node.fetch(body=b"form") == hashlib.sha256(b"form").hexdigest() for node in nodes))
    # The pages of an unoptimised binary say nothing about a released one, so only the process's own memory counts.
    own_kib = int(re.search(r"RssAnon:\s*(\d+)", pathlib.Path(f"/proc/{one.pid}/status").read_text())[1])
    assert own_kib < 30 << 10

    visits = hold(nodes, origins, "file", 66) + hold(nodes, origins, "held", 24)
    assert all(origin.held for origin in origins), "the connectors share the load"
    one.kill()
    one.wait()
    assert release(origins, visits) == {"two", FILE}
    assert {node.fetch(f"/{next(NUMBERS)}") for node in nodes * 5} == {"two"}

    visits = hold(nodes[1:], origins, "held", 24)
    nodes[0].process.kill()
    nodes.pop(0).process.wait()
    assert release(origins, visits) == {"two"}
    assert {node.fetch(f"/{next(NUMBERS)}") for node in nodes * 10} == {"two"}

    streams = [open_websocket(node) for node in nodes]
    until("the dead node is not waited for", lambda: all('"dead"' in node.api("/v1/peers") for node in nodes))
    revocation = VISITORS.submit(nodes[1].run, "connectors", "revoke", "office")
    until("the revoked connector is gone", lambda: all(node.fetch(body=b"form") in (502, 503) for node in nodes))
    revocation.result()
    assert [stream.readline() for stream in streams] == [b"", b""]
    assert two.wait(TIMEOUT_S) == 1


def the_site_returns_after_faults_of_the_router():
    node, origin = Node(1), Origin("wiki")
    connect(node.create("office"), origin.url).wait_for("connected")
    node.serve(OFFICE)
    node.run("settings", "set", "-", text='[alerts]\nurl = "http://127.0.0.1:9999"\ninterval = "1s"\nfor = "1s"')
    assert node.fetch("/brief") == "wiki"
    for address in ["198.51.100.2", "198.51.100.3"]:
        download = node.open("/endless")
        assert release([origin], hold([node], [origin], "held", 8)) == {"wiki"}
        network.stop_router()
        network.start_router(address)
        until(f"the site is back at {address}", lambda: node.fetch() == "wiki")
        assert [instance["address"] for instance in node.connector()["instances"]] == [address]
        assert is_cut_off(download)

    network.stop_router()
    cause = "the connector office is away: it last ran at 198.51.100.3, and nothing arrived for 5 s"
    until("the status names the cause", lambda: "ConnectorAway" in node.api("/v1/status"))
    assert cause in node.run("status")
    assert cause in node.run("doctor", code=1)
    assert (node.fetch("/brief"), node.fetch()) == ("wiki", 502)
    until("the alert fires", lambda: "ConnectorAway" in node.api("/v1/alerts"))
    network.start_router("198.51.100.4")
    until("the site is back after a long outage", lambda: node.fetch() == "wiki")
    assert "ConnectorAway" not in node.api("/v1/status")

    node.process.kill()
    node.process.wait()
    node.start()
    until("the site is back after a restart of its node", lambda: node.fetch() == "wiki")


def a_connector_follows_the_nodes_and_its_token_outlasts_them():
    nodes, origin = start_mesh(), Origin("wiki")
    token = nodes[0].create("office")
    connector = connect(token, origin.url).wait_for("connected", 3)
    nodes[0].serve(OFFICE)
    nodes += [Node(4, peer=1), Node(5, peer=1)]
    connector.wait_for("connected", 5).kill()

    # Only a load balancer in front of the two new nodes can be reached.
    network.block("ip daddr != 203.0.113.100")
    network.shell("""nft 'table ip balancer { chain choose { type nat hook prerouting priority -100;
        ip daddr 203.0.113.100 dnat to numgen random mod 2 map { 0 : 203.0.113.4, 1 : 203.0.113.5 }; }; }'""")
    connect(token, origin.url).wait_for("--address").kill()
    until("all nodes miss it", lambda: all("ConnectorAway" in node.api("/v1/status") for node in nodes))
    connect(token, origin.url, "--address=203.0.113.100:443").wait_for("connected")
    until("no node misses it", lambda: not any("ConnectorAway" in node.api("/v1/status") for node in nodes))
    assert release([origin], hold(nodes, [origin], "held", 50)) == {"wiki"}


network.create()
globals()[sys.argv[3]]()
