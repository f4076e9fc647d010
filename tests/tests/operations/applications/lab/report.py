"""Compares the plays, counts their hits, and gives the verdict.

| a response is | if |
| --- | --- |
| wrong | its status, location or masked body is not that of the direct play, or the script's own check refuses it |
| a hit | it is right, and the program had sent its body for an earlier response already; a 304 from the program keeps it a hit |

A body that the program sent and no visitor got, as in a refresh in the background, cancels one hit.

The first read of a URL that a successful write has named is a hit for no cache. RFC 9111 section 4.4 has the write invalidate that URL,
and nginx would gain by ignoring it wherever the page happens to stay the same.
"""

import collections
import dataclasses
import itertools
import os

from .machine import URL
from .play import Play
from .visitor import SAFE_METHODS, Result, Seen

DIFFERENCES_SHOWN = 30
# Steps with a check of their own may differ between plays, and so move equal shares apart.
SHARE_NOISE = 0.001


@dataclasses.dataclass
class Score:
    differences: list[str]
    hits: int
    hit_bytes: int
    hit_share: float
    hit_bytes_share: float
    hits_by_request: collections.Counter


def describe(direct: Seen | None, found: Seen | None) -> str:
    if direct is None or found is None:
        return "only here" if found else "only in the direct play"
    if direct.request != found.request:
        return f"the direct play has {direct.request} instead"
    if (direct.status, direct.location) != (found.status, found.location):
        return f"{found.status} {found.location or ''}, but directly {direct.status} {direct.location or ''}".replace(" ,", ",").strip()
    start = max(0, len(os.path.commonprefix([direct.body, found.body])) - 60)
    return f"another body\n      here:     {found.body[start : start + 160]!r}\n      directly: {direct.body[start : start + 160]!r}"


def difference(name: str, direct: Result | None, found: Result | None) -> str:
    request = (found or direct).seen.request
    where = f" at {found.node} [{found.hint}]".replace(" []", "") if found else ""
    return f"{name}: {request}{where}: {describe(direct and direct.seen, found and found.seen)}"


def compare(direct: Play, play: Play) -> tuple[list[str], set[int]]:
    """Returns the first difference of each step, and the ids of all wrong results."""
    differences = []
    wrong = set()
    for name, visitor in play.visitors.items():
        expected_steps = direct.visitors[name].steps if name in direct.visitors else []
        if len(expected_steps) != len(visitor.steps) and not play.error:
            differences.append(f"{name} took {len(visitor.steps)} steps, but directly {len(expected_steps)}")
        for expected, step in zip(expected_steps, visitor.steps):
            right = {result.seen for result in expected}
            wrong.update(id(result) for result in step if result.seen not in right)
            for one, other in itertools.zip_longest(expected, step):
                if one is None or other is None or one.seen != other.seen:
                    differences.append(difference(name, one, other))
                    break
        for result in visitor.checked:
            if not result.is_right:
                wrong.add(id(result))
                differences.append(f"{name}: {result.seen.request} at {result.node} [{result.hint}]: the script's check fails")
    if play.error:
        differences.append(f"the script broke off:\n{play.error}")
    return differences, wrong


def invalidated_reads(result: Result) -> set[str]:
    """If the result is that of a successful write, the requests for its own URL and its `Location`."""
    method, _, target = result.seen.request.partition(" ")
    if not result.is_response or method in SAFE_METHODS or not 200 <= (result.seen.status or 0) < 400:
        return set()
    return {f"GET {named.removeprefix(URL)}" for named in [target, result.seen.location] if named}


def score(direct: Play, play: Play) -> Score:
    differences, wrong = compare(direct, play)
    delivered = set()
    invalidated = set()
    hits = []
    for result in play.results:
        if result.stamp in delivered and id(result) not in wrong and result.seen.request not in invalidated:
            hits.append(result)
        invalidated.discard(result.seen.request)
        invalidated |= invalidated_reads(result)
        if result.stamp is not None:
            delivered.add(result.stamp)

    bodies = [one for one in play.exchanges if (one.method, one.status) == ("GET", 200) and not one.is_for_tool]
    unseen = [one for one in bodies if one.stamp not in delivered]
    hit_count = max(0, len(hits) - len(unseen))
    hit_bytes = max(0, sum(hit.body_bytes for hit in hits) - sum(one.body_bytes for one in unseen))
    by_request = collections.Counter(hit.seen.request for hit in hits)
    by_request.subtract(f"GET {play.visitors['guest'].mask(one.target)}" for one in unseen)

    # Compared steps count as in the direct play, so that a wrong response cannot raise a share.
    whole = [result for result in direct.results if result.is_response and result.is_right is None]
    whole += [result for result in play.results if result.is_right is not None]
    whole_bytes = sum(result.body_bytes for result in whole)
    return Score(differences, hit_count, hit_bytes, hit_count / max(1, len(whole)), hit_bytes / max(1, whole_bytes), by_request)


def print_table(name: str, plays: dict[str, Play], scores: dict[str, Score]) -> None:
    responses = [result for result in plays["direct"].results if result.is_response]
    print(f"\n{name}: {len(responses)} responses with {sum(result.body_bytes for result in responses)} bytes")
    print(f"  {'':6} {'wrong':>5} {'hits':>12} {'bytes of hits':>18}   origin: {'requests':>8} {'of them 304':>11} {'bytes':>10} {'connections':>11}")
    for front, play in plays.items():
        one = scores[front]
        hits = f"{one.hits} {one.hit_share:6.1%}"
        hit_bytes = f"{one.hit_bytes} {one.hit_bytes_share:6.1%}"
        unchanged = sum(exchange.status == 304 for exchange in play.exchanges)
        sent = sum(exchange.body_bytes for exchange in play.exchanges)
        origin = f"{len(play.exchanges):8} {unchanged:11} {sent:10} {play.connections:11}"
        print(f"  {front:6} {len(one.differences):5} {hits:>12} {hit_bytes:>18}           {origin}")


def judge(name: str, direct: Play, cached: dict[str, Play], is_verbose: bool) -> bool:
    plays = {"direct": direct} | cached
    scores = {front: score(direct, play) for front, play in plays.items()}
    print_table(name, plays, scores)
    for front, one in scores.items():
        if one.differences:
            print(f"\nWrong through {front}" + (", which does not fail the test:" if front == "nginx" else ":"))
        for line in one.differences[: None if is_verbose else DIFFERENCES_SHOWN]:
            print(f"  {line}")

    has_fewer_hits = False
    if "mesh" in cached and "nginx" in cached:
        mesh, nginx = scores["mesh"], scores["nginx"]
        has_fewer_hits = max(nginx.hit_share - mesh.hit_share, nginx.hit_bytes_share - mesh.hit_bytes_share) > SHARE_NOISE
        if has_fewer_hits or is_verbose:
            print("\nHits of the mesh and of nginx, where they differ:")
            for request in sorted(mesh.hits_by_request.keys() | nginx.hits_by_request.keys()):
                if mesh.hits_by_request[request] != nginx.hits_by_request[request]:
                    print(f"  {mesh.hits_by_request[request]:3} {nginx.hits_by_request[request]:3} {request[:120]}")

    is_wrong = any(one.differences for front, one in scores.items() if front != "nginx")
    reasons = ["wrong responses"] * is_wrong + ["fewer hits than nginx"] * has_fewer_hits
    print(f"\n{name}: " + (f"FAILED: {' and '.join(reasons)}" if reasons else "passed"))
    return not reasons
