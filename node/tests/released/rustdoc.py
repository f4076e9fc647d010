"""Reads rustdoc's JSON of the workspace, and finds what each crate exports."""

import json
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

FORMAT_VERSION = 57


@dataclass(frozen=True)
class Item:
    """An item of a crate. Its id is valid only in that crate's JSON."""

    crate: "Crate"
    id: int

    @property
    def json(self) -> Json:
        return self.crate.index[str(self.id)]

    @property
    def name(self) -> str:
        return self.json["name"]

    @property
    def kind(self) -> str:
        return next(iter(self.json["inner"]))

    @property
    def inner(self) -> Any:
        return self.json["inner"][self.kind]

    @property
    def is_hidden(self) -> bool:
        return "doc(hidden)" in json.dumps(self.json["attrs"])

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]

    def others(self, ids: list[int]) -> list["Item"]:
        return [Item(self.crate, other) for other in ids]


class Crate:
    def __init__(self, file: Path) -> None:
        parsed = json.loads(file.read_text())
        if parsed["format_version"] != FORMAT_VERSION:
            raise SystemExit(f"{file} has the format {parsed['format_version']}, and this script reads {FORMAT_VERSION}")
        self.index: dict[str, Json] = parsed["index"]
        self.paths: dict[str, Json] = parsed["paths"]
        self.root = Item(self, parsed["root"])


class Workspace:
    def __init__(self, directory: Path) -> None:
        self.crates = {file.stem: Crate(file) for file in sorted(directory.glob("starling*.json"))}
        self.definitions: dict[tuple[str, ...], Item] = {}
        for crate in self.crates.values():
            for key, summary in crate.paths.items():
                if summary["crate_id"] == 0 and key in crate.index:
                    self.definitions[summary["kind"], *summary["path"]] = Item(crate, int(key))

    def find(self, crate: Crate, key: int) -> Item | None:
        """The definition of what `crate` refers to, unless it is private or of a third party."""
        if str(key) in crate.index and crate.index[str(key)]["crate_id"] == 0:
            return Item(crate, key)
        summary = crate.paths.get(str(key))
        if summary is None:
            return None
        return self.definitions.get((summary["kind"], *summary["path"]))

    def members(self, module: Item) -> Iterator[tuple[str, Item]]:
        """What a module defines or re-exports, without hidden items."""
        for member in module.others(module.inner["items"]):
            if member.is_hidden or member.kind == "impl":
                continue
            if member.kind != "use":
                yield member.name, member
                continue
            target = self.find(module.crate, member.inner["id"])
            if target is None:
                # It is a third party's item, of which only the name is known.
                yield member.inner["name"], member
            elif target.is_hidden:
                continue
            elif member.inner["is_glob"]:
                yield from self.members(target)
            else:
                yield member.inner["name"], target

    def exports(self, crate: str) -> Iterator[tuple[str, Item]]:
        """Each public path of a crate with its item, the shortest first."""
        modules = deque([(crate, self.crates[crate].root)])
        while modules:
            parent, module = modules.popleft()
            for name, item in sorted(self.members(module), key=lambda member: member[0]):
                yield f"{parent}::{name}", item
                if item.kind == "module":
                    modules.append((f"{parent}::{name}", item))
