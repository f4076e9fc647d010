"""Writes rustdoc's types, bounds and generics as a program outside the workspace spells them."""

import re
from dataclasses import dataclass, field, replace

from rustdoc import Crate, Item, Json, Workspace

PRELUDE = {
    *("AsRef", "Box", "Clone", "Copy", "Default", "Drop", "Eq", "Extend", "Fn", "FnMut", "FnOnce", "From"),
    *("FromIterator", "Future", "Into", "IntoIterator", "Iterator", "Option", "Ord", "PartialEq", "PartialOrd"),
    *("Send", "Sized", "String", "Sync", "ToString", "TryFrom", "Unpin", "Vec"),
}

# rustdoc gives the place where a third party defines an item, which is often a private module. Each pattern leads to the
# public path.
PUBLIC_PATHS = [
    (r"^(core|alloc)::", "std::"),
    (r"^std::result::Result$", "Result"),
    (r"^(std::os::fd|std::sync::atomic|std::(?!os::|sync::atomic::)\w+)::.*(::\w+)$", r"\1\2"),
    (r"^futures_core::", "futures_util::"),
    (r"^axum_core::response::into_response::", "axum::response::"),
    (r"^serde_core::", "serde::"),
    (r"^clap_builder::", "clap::"),
    (r"^tokio::runtime::task::error::", "tokio::task::"),
    (r"^tokio::sync::mutex::", "tokio::sync::"),
    (r"^(tokio::(?:io|net|runtime|time|sync::mpsc)|tokio_util::\w+|toml::de|http_body_util::\w+)::.*(::\w+)$", r"\1\2"),
    (r"^(blake3|bytes|clap|clap_complete|http|ipnet|libp2p_identity|parking_lot|rcgen|regex)::.*(::\w+)$", r"\1\2"),
    (r"^(rocksdb|rustls|serde|serde_json|socket2|tokio_rustls)::.*(::\w+)$", r"\1\2"),
]


class UnnameableError(Exception):
    """A type has no public path, so a program can only infer it."""


def public_paths(workspace: Workspace) -> dict[Item, str]:
    """The path of each item in `starling`, or else in the crate that defines it."""
    paths: dict[Item, str] = {}
    for path, item in workspace.exports("starling"):
        paths.setdefault(item, path)
    for name, crate in workspace.crates.items():
        for path, item in workspace.exports(name):
            if item.crate is crate:
                paths.setdefault(item, path)
    return paths


@dataclass(frozen=True)
class Spelling:
    workspace: Workspace
    paths: dict[Item, str]
    crate: Crate
    # What stands for `Self`, for a parameter, or for a lifetime. An elided lifetime has the name `'_`.
    substitutes: dict[str, str] = field(default_factory=dict)
    # Whether `_` may stand for a type without a public path. It may in expressions, but not in signatures.
    may_infer: bool = True

    def with_substitutes(self, substitutes: dict[str, str]) -> "Spelling":
        return replace(self, substitutes=self.substitutes | substitutes)

    def name(self, key: int) -> str:
        item = self.workspace.find(self.crate, key)
        if item in self.paths:
            return self.paths[item]

        summary = self.crate.paths.get(str(key))
        if summary is None or summary["path"][0].startswith("starling"):
            raise UnnameableError

        path = "::".join(summary["path"])
        for pattern, replacement in PUBLIC_PATHS:
            path = re.sub(pattern, replacement, path)
        last = summary["path"][-1]
        return last if path.startswith("std::") and last in PRELUDE else path

    def path(self, path: Json, constraints: tuple[str, ...] = ()) -> str:
        name = self.name(path["id"])
        arguments = path["args"] or {"angle_bracketed": {"args": [], "constraints": []}}
        if "parenthesized" in arguments:
            return name + self.call(arguments["parenthesized"]["inputs"], arguments["parenthesized"]["output"])

        spelled = [self.argument(argument) for argument in arguments["angle_bracketed"]["args"]]
        for constraint in arguments["angle_bracketed"]["constraints"]:
            binding = constraint["binding"]
            if "equality" in binding:
                spelled.append(f"{constraint['name']} = {self.type(binding['equality']['type'])}")
            else:
                spelled.append(f"{constraint['name']}: {self.bounds(binding['constraint'])}")
        return name + bracketed([*spelled, *constraints])

    def argument(self, argument: Json) -> str:
        if "lifetime" in argument:
            return self.lifetime(argument["lifetime"])
        if "const" in argument:
            return argument["const"]["expr"]
        return self.type(argument["type"])

    def lifetime(self, name: str) -> str:
        return self.substitutes.get(name, name)

    def call(self, inputs: list[Json], output: Json | None) -> str:
        """The parameters and result of `Fn` or `fn`, which elide lifetimes by themselves."""
        inner = self.with_substitutes({"'_": "'_"})
        return f"({', '.join(map(inner.type, inputs))}){inner.result(output)}"

    def result(self, output: Json | None) -> str:
        return "" if output is None else f" -> {self.type(output)}"

    def type(self, type_: Json) -> str:
        try:
            return self.exact_type(type_)
        except UnnameableError:
            if self.may_infer:
                return "_"
            raise

    def exact_type(self, type_: Json) -> str:
        [(kind, inner)] = type_.items()
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.substitutes.get(inner, inner)
            case "primitive":
                return "!" if inner == "never" else inner
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                return self.reference(inner)
            case "function_pointer":
                inputs = [parameter for _, parameter in inner["sig"]["inputs"]]
                return binder(inner["generic_params"]) + "fn" + self.call(inputs, inner["sig"]["output"])
            case "dyn_trait":
                bounds = [binder(bound["generic_params"]) + self.path(bound["trait"]) for bound in inner["traits"]]
                if inner["lifetime"]:
                    bounds.append(self.lifetime(inner["lifetime"]))
                return "dyn " + " + ".join(bounds)
            case "impl_trait":
                return "impl " + self.bounds(inner)
            case "qualified_path" if inner["trait"] and inner["trait"]["path"]:
                return f"<{self.type(inner['self_type'])} as {self.path(inner['trait'])}>::{inner['name']}"
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}"
        raise SystemExit(f"this script cannot spell a type of the kind {kind}")

    def reference(self, reference: Json) -> str:
        lifetime = self.lifetime(reference["lifetime"] or "'_")
        target = self.type(reference["type"])
        if target.startswith(("dyn ", "impl ")) and " + " in target:
            target = f"({target})"
        return "&" + ("" if lifetime == "'_" else f"{lifetime} ") + ("mut " if reference["is_mutable"] else "") + target

    def bounds(self, bounds: list[Json]) -> str:
        spelled = []
        for bound in bounds:
            [(kind, inner)] = bound.items()
            if kind == "outlives":
                spelled.append(self.lifetime(inner))
            elif kind == "use":
                spelled.append(f"use<{', '.join(next(iter(captured.values())) for captured in inner)}>")
            else:
                modifier = "?" if inner["modifier"] == "maybe" else ""
                spelled.append(binder(inner["generic_params"]) + modifier + self.path(inner["trait"]))
        return " + ".join(spelled)

    def parameters(self, *all_generics: Json) -> list[str]:
        """The declarations of generic parameters, with the lifetimes first. An `impl Trait` argument is none."""
        lifetimes, others = [], []
        for parameter in (parameter for generics in all_generics for parameter in generics["params"]):
            [(kind, inner)] = parameter["kind"].items()
            name = parameter["name"]
            if kind == "lifetime":
                lifetimes.append(bounded(name, " + ".join(inner["outlives"])))
            elif kind == "const":
                others.append(f"const {name}: {self.type(inner['type'])}")
            elif not inner["is_synthetic"]:
                others.append(bounded(name, self.bounds(inner["bounds"])))
        return lifetimes + others

    def where(self, *all_generics: Json) -> str:
        spelled = []
        for predicate in (predicate for generics in all_generics for predicate in generics["where_predicates"]):
            [(kind, inner)] = predicate.items()
            if kind == "lifetime_predicate":
                spelled.append(f"{inner['lifetime']}: {' + '.join(inner['outlives'])}")
            else:
                subject = binder(inner["generic_params"]) + self.type(inner["type"])
                spelled.append(f"{subject}: {self.bounds(inner['bounds'])}")
        return f" where {', '.join(spelled)}" if spelled else ""


def bracketed(arguments: list[str]) -> str:
    return f"<{', '.join(arguments)}>" if arguments else ""


def bounded(name: str, bounds: str) -> str:
    return f"{name}: {bounds}" if bounds else name


def binder(parameters: list[Json]) -> str:
    return f"for{bracketed([parameter['name'] for parameter in parameters])} " if parameters else ""
