"""Reads the commands of a page, and compares their output with what the page shows."""

import re
import textwrap

COMMAND = r"(?:.*\\\n)*(?:.*<<'?EOF'?.*\n(?s:.*?)^EOF$|.+)"
# These differ between runs: ids, times, measured durations, sizes and loss.
ID = r"\b[0-9a-f]{12,}\b"
VARYING = [ID, r"\d{4}-\d\d-\d\d(?:[T ][\d:.]+Z?)?", r"\d\d:\d\d:[\d.]+", r"\b\d[\d.]* (?:µs|ms|s|min|h|B|[KMG]iB)\b", r"[\d.]+ % loss"]
AGE_MAX_S = 60


def fences(page):
    return [(language, textwrap.dedent(body)) for language, body in re.findall(r"^ *```(\w*)\n(.*?)^ *```$", page, re.M | re.S)]


def commands(language, body):
    """Returns each command of a fence with the output that it shows. A fence that names a file is a command that writes it."""
    if language == "text":
        assert not re.search(r"^(\$|sudo|starling|curl) ", body, re.M), f"commands need a fence of sh or console:\n{body}"
        return []
    if language == "sh":
        return [(command, "") for command in re.findall(rf"^(?!#){COMMAND}", body, re.M)]
    if language == "console":
        found = re.findall(rf"^\$ ({COMMAND})\n((?:(?!\$ ).*\n)*)", body, re.M)
        assert found, f"this fence has no command:\n{body}"
        return found
    named = re.match(r"(?:#|//) (add to )?(\S+\.\w+)\n", body)
    assert named, f"this fence is no command and names no file:\n{body}"
    return [(f"mkdir -p $(dirname {named[2]}); cat {'>>' if named[1] else '>'} {named[2]} <<'EOF'\n{body[named.end():]}EOF", "")]


def mentions(page):
    """Returns the arguments of each `starling` command in the prose."""
    return {tuple(words.split()) for words in re.findall(r"`(?:sudo )?starling ([^`|<>]+)`", page)}


def pattern(shown):
    def of_part(part):
        if ttl := re.fullmatch(r"ttl=(\d+)", part):
            return f"ttl=(?:{'|'.join(str(int(ttl[1]) - age) for age in range(-1, AGE_MAX_S))})"
        return ".*" if part == "…" else next((kind for kind in VARYING if re.fullmatch(kind, part)), re.escape(part))

    return "".join(map(of_part, re.split(rf"(…|ttl=\d+|{'|'.join(VARYING)})", shown)))


def compare(shown, output):
    """Returns the real values of the ids and shortened words that are shown, or None unless the output has those lines in that order."""
    lines, values = (" ".join(line.split()) for line in output.splitlines()), {}
    for words in filter(None, map(str.split, shown.splitlines())):
        wanted = " ".join(words)
        if wanted == "…":
            continue
        line = next((line for line in lines if re.fullmatch(pattern(wanted), line)), None)
        if line is None:
            return None
        values |= dict(zip(re.findall(ID, wanted), re.findall(ID, line)))
        values |= {word: real for word in words if word[1:].endswith("…") for real in line.split() if re.fullmatch(pattern(word), real)}
    return values
