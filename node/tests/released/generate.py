#!/usr/bin/env python3
"""Prints a program that compiles only while `starling` offers all that it offers now, with the same types.

At a release, run this in the root of the repository, and add the new file to `main.rs`:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Zunstable-options --output-format json --document-hidden-items' \\
        cargo doc --workspace --lib --no-deps --target-dir target/json
    python3 -B node/tests/released/generate.py target/json/doc > node/tests/released/COMMIT.in

The program has a module for each public module, and in it a function for each item. Hidden items are left out.
"""

import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from rustdoc import Item, Json, Workspace
from spelling import Spelling, UnnameableError, bracketed, public_paths

# These structs gain fields, so the literals of programs end with `..Default::default()`.
GROWING = {"starling::edge::Rule"}

# Stable Rust cannot name these traits, or they follow from private fields and no program relies on them.
IGNORED_TRAITS = {"Drop", "Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}

# An implementation is not released if its trait or its type belongs to a crate that `starling` keeps to itself.
INTERNAL = ("starling_", "quick_cache::")

NO_GENERICS: Json = {"params": [], "where_predicates": []}


def check_item(spell: Spelling, path: str, item: Item) -> Iterator[str]:
    """The statements that use an item. A macro, or a third party's item, is only imported."""
    match item.kind:
        case "function":
            yield from check_function(spell, path, item, NO_GENERICS)
        case "constant" | "static":
            yield f"is::<{spell.type(item.inner['type'])}>(&{path});"
        case "type_alias":
            alias = path + arguments(item.inner["generics"])
            statement = f"let _: fn({alias}) -> {spell.type(item.inner['type'])} = |same| same;"
            yield in_scope(spell, [item.inner["generics"]], statement)
        case "struct" | "enum":
            yield from check_shape(spell, path, item)
            yield from check_methods(spell, item)
            yield from check_impls(spell, item.others(item.inner["impls"]))
        case "trait":
            yield from check_trait(spell, path, item)
            yield from check_impls(spell, item.others(item.inner["implementations"]))
        case _:
            yield f"use {path} as _;"


def check_shape(spell: Spelling, path: str, item: Item) -> Iterator[str]:
    """A pattern without `..` compiles only where a literal does, and a match without `_` only without new variants."""
    if item.kind == "struct":
        arms = [arm(spell, path, item)]
    else:
        variants = item.others(item.inner["variants"])
        arms = [arm(spell, f"{path}::{variant.name}", variant) for variant in variants if not variant.is_hidden]
        if not item.is_exhaustive or len(arms) < len(variants):
            arms.append("_ => {}")

    if arms == [f"{path} {{ .. }} => {{}}"]:
        return
    generics = item.inner["generics"]
    lines = "".join(f"\n    {line}" for line in arms)
    yield in_scope(spell, [generics], f"match any::<&{path}{arguments(generics)}>() {{{lines}\n}}")


def arm(spell: Spelling, path: str, item: Item) -> str:
    """Matches a struct or a variant, and checks the type of each public field."""
    kind = item.inner["kind"]
    if kind in ("unit", "plain"):
        return f"{path} => {{}}" if item.is_exhaustive else f"{path} {{ .. }} => {{}}"

    [(form, inner)] = kind.items()
    ids = inner if form == "tuple" else inner["fields"]
    fields = [field for field in item.others([key for key in ids if key is not None]) if not field.is_hidden]
    has_others = len(fields) < len(ids) or (form != "tuple" and inner["has_stripped_fields"])
    is_open = has_others or not item.is_exhaustive or path in GROWING

    names = [f"_{field.name}" if form == "tuple" else identifier(field.name) for field in fields]
    if form == "tuple" and not is_open:
        pattern = f"{path}({', '.join(names)})"
    else:
        members = [f"{name[1:]}: {name}" for name in names] if form == "tuple" else names
        pattern = f"{path} {{ {', '.join([*members, '..'] if is_open else members)} }}"

    spell = spell.with_substitutes({"Self": spell.paths.get(item, path.rpartition("::")[0])})
    checks = [f" is::<{spell.type(field.inner)}>({name});" for field, name in zip(fields, names, strict=True)]
    if len(checks) > 2:
        return f"{pattern} => {{" + "".join(f"\n       {check}" for check in checks) + "\n    }"
    return f"{pattern} => {{{''.join(checks)}{' ' if checks else ''}}}"


def check_methods(spell: Spelling, item: Item) -> Iterator[str]:
    for block in item.others(item.inner["impls"]):
        if block.inner["trait"] or block.is_hidden:
            continue
        owner = spell.with_substitutes({"'_": "'static"}).type(block.inner["for"])
        inside = spell.with_substitutes({"Self": owner})
        for member in block.others(block.inner["items"]):
            path = f"<{owner}>::{member.name}" if "<" in owner else f"{owner}::{member.name}"
            if member.is_hidden:
                continue
            if member.kind == "function":
                yield from check_function(inside, path, member, block.inner["generics"])
            else:
                yield f"is::<{inside.type(member.inner['type'])}>(&{path});"


def check_function(spell: Spelling, path: str, function: Item, outer: Json) -> Iterator[str]:
    """Coerces a function to a pointer, or else wraps it in a function with the same signature."""
    signature, header, generics = function.inner["sig"], function.inner["header"], function.inner["generics"]
    try:
        exact = replace(spell, may_infer=False)
        exact.call([type_ for _, type_ in signature["inputs"]], signature["output"])
        exact.parameters(outer, generics)
    except UnnameableError:
        yield check_inferred(spell, path, function)
        return

    names = ", ".join(f"_{number}" for number in range(len(signature["inputs"])))
    explicit = [parameter["name"] for parameter in generics["params"] if is_explicit(parameter)]
    callee = f"{path}::{bracketed(explicit)}" if explicit else path

    # A method's result borrows from `self`, but the result of a function with several references must say from which.
    inputs, result, own = [spell.type(type_) for _, type_ in signature["inputs"]], spell, []
    if inputs and signature["inputs"][0][0] == "self" and inputs[0].startswith("&"):
        borrowing = spell.with_substitutes({"'_": "'this"})
        if borrowing.result(signature["output"]) != spell.result(signature["output"]):
            inputs[0] = borrowing.type(signature["inputs"][0][1])
            result, own = borrowing, ["'this"]
    output = result.result(signature["output"])

    is_opaque = header["is_async"] or any("impl " in type_ for type_ in [*inputs, output])
    if not is_opaque and not header["is_const"]:
        binder = f"for{bracketed(own)} " if own else ""
        yield in_scope(spell, [outer, generics], f"let _: {binder}fn({', '.join(inputs)}){output} = {callee};")
        return

    if header["is_async"]:
        # Programs spawn these futures. Whether a generic function's future is `Send` depends on its arguments.
        must_send = not any(map(is_type, outer["params"] + generics["params"]))
        output = f" -> impl Future<Output = {output.removeprefix(' -> ') or '()'}>{' + Send' if must_send else ''}"
    declared = ", ".join(f"_{number}: {type_}" for number, type_ in enumerate(inputs))
    parameters = bracketed(own + spell.parameters(outer, generics))
    head = f"{'const ' if header['is_const'] else ''}fn {function.name}_{parameters}({declared}){output}"
    yield f"{{ {head}{spell.where(outer, generics)} {{ {callee}({names}) }} }}"


def check_inferred(spell: Spelling, path: str, function: Item) -> str:
    """No signature can repeat a type without a public path, so the compiler infers it in a closure."""
    signature = function.inner["sig"]
    if any(map(is_type, function.inner["generics"]["params"])):
        return f"use {path} as _; // It has a bound that no program can name."

    declared = ", ".join(f"_{number}: {spell.type(type_)}" for number, (_, type_) in enumerate(signature["inputs"]))
    call = f"{path}({', '.join(f'_{number}' for number in range(len(signature['inputs'])))})"
    output = spell.result(signature["output"]).removeprefix(" -> ") or "()"
    if function.inner["header"]["is_async"]:
        return f"let _ = |{declared}| sends::<{output}>({call});"
    return f"let _ = |{declared}| is::<{output}>(&{call});"


def check_impls(spell: Spelling, blocks: list[Item]) -> Iterator[str]:
    """Requires each trait of the type for which it is implemented, with its associated types."""
    bounds = defaultdict(list)
    for block in blocks:
        inner, generics = block.inner, block.inner["generics"]
        if not inner["trait"] or inner["blanket_impl"] or inner["is_negative"] or block.is_hidden:
            continue
        if inner["trait"]["path"].rpartition("::")[2] in IGNORED_TRAITS:
            continue

        lifetimes = ["'_", *(parameter["name"] for parameter in generics["params"] if "lifetime" in parameter["kind"])]
        exact = replace(spell, may_infer=False).with_substitutes(dict.fromkeys(lifetimes, "'static"))
        others = [parameter for parameter in generics["params"] if "lifetime" not in parameter["kind"]]
        try:
            owner = exact.type(inner["for"])
            exact = exact.with_substitutes({"Self": owner})
            types = [member for member in block.others(inner["items"]) if member.kind == "assoc_type"]
            bound = exact.path(inner["trait"], tuple(f"{one.name} = {exact.type(one.inner['type'])}" for one in types))
            if owner.startswith(INTERNAL) or bound.startswith(INTERNAL):
                continue
            if others:
                yield check_generic_impl(exact, generics | {"params": others}, owner, bound)
            else:
                bounds[owner].append(bound.replace("serde::Deserialize<'static>", "serde::de::DeserializeOwned"))
        except UnnameableError:
            continue

    for owner, traits in bounds.items():
        yield f"implements!({owner}: {' + '.join(sorted(traits))});"


def check_generic_impl(spell: Spelling, generics: Json, owner: str, bound: str) -> str:
    if "<" not in bound:
        return in_scope(spell, [generics], f"implements!({owner}: {bound});")
    # The function inside `implements!` cannot see the parameters that this bound may name.
    declared = bracketed([*spell.parameters(generics), f"Implementor: {bound}"])
    given = bracketed([*(parameter["name"] for parameter in generics["params"]), owner])
    return in_scope(spell, [generics], f"fn requires{declared}(){spell.where(generics)} {{}} requires::{given}();")


def check_trait(spell: Spelling, path: str, trait: Item) -> Iterator[str]:
    """One type implements only the required methods, and another overrides every method."""
    methods = trait.others(trait.inner["items"])
    if trait.inner["generics"]["params"] or any(method.kind != "function" for method in methods):
        raise SystemExit(f"this script cannot implement {path}, which is generic or has associated items")
    required = [method for method in methods if not method.inner["has_body"]]
    offered = [method for method in methods if method in required or not method.is_hidden]

    supertraits = spell.bounds(trait.inner["bounds"])
    for name, written in {"Minimal": required, "Full": offered}.items():
        if name == "Full" and offered == required:
            continue
        yield f"#[derive(Clone, Debug)]\nstruct {name};"
        yield f"impl {path} for {name} {{" + "".join(f"\n    {implementation(spell, one)}" for one in written) + "\n}"
    if supertraits:
        yield f"{{ fn supertraits<T: {path}>() {{ implements!(T: {supertraits}); }} }}"
    if trait.inner["is_dyn_compatible"]:
        yield f"any::<&dyn {path}>();"


def implementation(spell: Spelling, method: Item) -> str:
    signature, generics = method.inner["sig"], method.inner["generics"]
    inputs = [f"{'self' if name == 'self' else '_'}: {spell.type(type_)}" for name, type_ in signature["inputs"]]
    output = spell.result(signature["output"])
    body = "std::future::pending()" if output.startswith(" -> impl Future") else "any()"
    head = f"{'async ' if method.inner['header']['is_async'] else ''}fn {method.name}"
    return f"{head}{bracketed(spell.parameters(generics))}({', '.join(inputs)}){output}{spell.where(generics)} {{ {body} }}"


def in_scope(spell: Spelling, all_generics: list[Json], statement: str) -> str:
    """Puts a statement where these generic parameters are declared."""
    parameters = spell.parameters(*all_generics)
    if not parameters:
        return statement
    return f"{{ fn generic{bracketed(parameters)}(){spell.where(*all_generics)} {{ {statement} }} }}"


def arguments(generics: Json) -> str:
    return bracketed([parameter["name"] for parameter in generics["params"]])


def is_type(parameter: Json) -> bool:
    return "type" in parameter["kind"]


def is_explicit(parameter: Json) -> bool:
    """Whether a caller may name the parameter's argument, as in `parse::<T>`."""
    return "const" in parameter["kind"] or (is_type(parameter) and not parameter["kind"]["type"]["is_synthetic"])


def identifier(name: str) -> str:
    return f"r#{name}" if name in ("match", "type", "where") else name


def check_second_path(spell: Spelling, path: str, item: Item) -> Iterator[str]:
    """An item that has been checked under another path must stay the same item."""
    if item.kind in ("struct", "enum", "type_alias"):
        generics = item.inner["generics"]
        first, second = (name + arguments(generics) for name in (spell.paths[item], path))
        yield in_scope(spell, [generics], f"let _: fn({first}) -> {second} = |same| same;")
    else:
        yield from check_item(spell, path, item)


def main() -> None:
    workspace = Workspace(Path(sys.argv[1]))
    paths = public_paths(workspace)
    modules: dict[str, list[tuple[str, Item]]] = {"starling": []}
    for path, item in workspace.exports("starling"):
        if item.kind == "module":
            modules[path] = []
        else:
            modules[path.rpartition("::")[0]].append((path, item))

    print("// Generated by generate.py.")
    for module, members in sorted(modules.items()):
        print(f"\nmod {module.removeprefix('starling::').replace('starling', 'root').replace('::', '_')} {{")
        print(f"    use {module} as _;\n    use crate::{{any, is, sends}};")
        for path, item in members:
            check = check_item if paths[item] == path else check_second_path
            lines = "\n".join(check(Spelling(workspace, paths, item.crate), path, item)).splitlines()
            print(f"\n    fn {path.rpartition('::')[2]}() {{")
            print("".join(f"        {line}\n" for line in lines) + "    }")
        print("}")


if __name__ == "__main__":
    main()
