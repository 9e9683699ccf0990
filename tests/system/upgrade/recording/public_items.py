"""Records the Rust API of this checkout as code that compiles only as long as that API is kept.

    PYTHONPATH=tests python3 -m system.upgrade.recording.public_items tests/releases/NAME

Writes NAME/items.rs, with one check a line, and without the lines that other releases have. The compiler is the judge,
so an item may move or become an alias. `cargo-semver-checks` would not do: it does not compare types.

    path        is imported
    struct      is destructured, with the type of each field; without `..` if it is exhaustive
    enum        is matched in the same way; without `_` if it is exhaustive
    function    is called by a function with the recorded signature; an async one must also stay `Send`
    impl        is required by a `where` clause, also for `Send`, `Sync` and `Unpin`
    trait       is implemented, once with the required methods and once with all
"""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from system.harness import ROOT

from .rust_syntax import RustWriter, UnnameableError, angled, by_name
from .rustdoc import Definition, Item, Json, Workspace, document

# The crates that applications depend on.
CRATES = ("shoal", "shoal_client")
# Traits that no bound can name, and unwind safety, which Shoal does not promise.
IGNORED_TRAITS = {"Drop", "Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe"}
NO_GENERICS: Json = {"params": [], "where_predicates": []}
HEADER = """\
//! The Rust API of this release, written by `public_items.py`. If a line does not compile, the change
//! breaks applications: see `../README.md`.

"""


def check_fields(writer: RustWriter, owner: Item, path: str) -> tuple[str, str]:
    """A pattern for a struct or variant, and statements that check the types of its fields."""
    shape = owner.inner["kind"]
    is_open = "non_exhaustive" in owner.json["attrs"]
    if isinstance(shape, str):
        return f"{path} {{ .. }}" if is_open else path, ""
    ((kind, it),) = shape.items()
    ids = it if kind == "tuple" else it["fields"]
    is_open = is_open or (None in ids if kind == "tuple" else it["has_stripped_fields"])
    fields = [owner.child(field_id) for field_id in ids if field_id is not None]
    names = [f"f{field.name}" if kind == "tuple" else field.name for field in fields]
    if kind == "tuple" and not is_open:
        pattern = f"{path}({', '.join(names)})"
    else:
        bindings = [f"{name[1:]}: {name}" if kind == "tuple" else name for name in names]
        pattern = f"{path} {{ {', '.join([*bindings, *['..'] * is_open])} }}"
    checks = ""
    for name, field in zip(names, fields, strict=True):
        # An application cannot name the type of such a field either.
        with suppress(UnnameableError):
            # Unlike a reference, a raw pointer is not coerced through `Deref`.
            checks += f"let _: *const {writer.type(field.inner)} = &raw const *{name}; "
    return pattern, checks


def check_shape(writer: RustWriter, path: str) -> str:
    """The fields of a struct, or the variants of an enum."""
    item, generics = writer.item, writer.item.inner["generics"]
    writer = replace(writer, self_type=path + writer.arguments(generics))
    if item.kind == "struct":
        pattern, checks = check_fields(writer, item, path)
        body = f"let {pattern} = it; {checks}"
    else:
        variants = (check_fields(writer, it, f"{path}::{it.name}") for it in map(item.child, item.inner["variants"]))
        arms = "".join(f"{pattern} => {{ {checks}}} " for pattern, checks in variants)
        is_open = "non_exhaustive" in item.json["attrs"] or item.inner["has_stripped_variants"]
        body = f"match it {{ {arms}{'_ => {} ' * is_open}}} "
    return f"fn check{writer.parameters(generics)}(it: &{writer.self_type}){writer.where(generics)} {{ {body}}}"


def check_function(writer: RustWriter, function: Item, path: str, outer: Json) -> Iterator[str]:
    """A function, or a method of an `impl` with the generics `outer`."""
    inputs, output = function.inner["sig"]["inputs"], function.inner["sig"]["output"]
    generics, header = function.inner["generics"], function.inner["header"]
    # A free function has no `&self` from which elided lifetimes come, so it needs a name for that one.
    receiver = inputs[0][1].get("borrowed_ref") if inputs and inputs[0][0] == "self" else None
    lifetime = receiver and (receiver["lifetime"] or "'this")
    own = {"params": [{"name": "'this", "kind": {"lifetime": {"outlives": []}}}] if lifetime == "'this" else []}
    of_receiver = replace(writer, lifetime=lifetime)
    result = of_receiver.type(output) if output else "()"
    names = [f"a{n}" for n in range(len(inputs))]
    turbofish = writer.arguments(generics, with_lifetimes=False)
    call = f"{path}{'::' * bool(turbofish)}{turbofish}({', '.join(names)})"

    def head(extra_bounds: str = "") -> str:
        others = replace(writer, extra_bounds=extra_bounds)
        types = ((of_receiver if name == "self" else others).type(type_) for name, type_ in inputs)
        listed = ", ".join(f"{name}: {type_}" for name, type_ in zip(names, types, strict=True))
        return f"fn check{writer.parameters(own, outer, generics)}({listed})"

    where = writer.where(outer, generics)
    if not header["is_async"]:
        yield f"{'const ' * header['is_const']}{head()} -> {result}{where} {{ {call} }}"
        return
    yield f"async {head()} -> {result}{where} {{ {call}.await }}"
    if not turbofish:
        yield f"{head(' + Send + Sync')} -> impl Send{where} {{ {call} }}"


def check_constant(writer: RustWriter, constant: Item, path: str, outer: Json) -> str:
    """A constant, or an associated one."""
    type_ = replace(writer, lifetime="'static").type(constant.inner["type"])
    return f"const fn check{writer.parameters(outer)}() -> {type_}{writer.where(outer)} {{ {path} }}"


def trait_bound(writer: RustWriter, trait: Json, members: list[Item]) -> str:
    """An implemented trait with its associated types. Elided and generic lifetimes become `'static`."""
    writer = replace(writer, lifetime="'static")
    constraints = []
    for member in (member for member in members if member.kind == "assoc_type"):
        generics = member.inner["generics"]
        constraint = f"{member.name}{writer.arguments(generics)} = {writer.type(member.inner['type'])}"
        for parameter in generics["params"]:
            constraint = re.sub(rf"{parameter['name']}\b", "'static", constraint)
        constraints.append(constraint)
    return writer.path(trait, constraints)


def check_generic_impl(writer: RustWriter, trait: str, generics: Json) -> str:
    """That the bounds of an `impl` are enough for its type to implement the trait."""
    parameters, arguments = writer.parameters(generics), writer.arguments(generics)
    lifetimes, types = (
        [it["name"] for it in generics["params"] if kind in it["kind"]] for kind in ("lifetime", "type")
    )
    # An `impl` infers these from its type.
    outlives = [f"{type_}: {lifetime}" for type_ in types for lifetime in lifetimes if lifetime != "'_"]
    needs = writer.where(generics, more=[*outlives, f"{writer.self_type}: {trait}"])
    has = writer.where(generics, more=outlives)
    return (
        f"fn need{parameters}(){needs} {{}} fn check{parameters}(){has} {{ need{'::' * bool(arguments)}{arguments}() }}"
    )


def check_impls(writer: RustWriter, impl_ids: list[int]) -> Iterator[str]:
    """The methods and constants of a type and the traits that it implements, or the implementations of a trait."""
    plain_traits: dict[str, list[str]] = defaultdict(list)
    for impl in map(writer.item.child, impl_ids):
        it, members = impl.inner, list(map(impl.child, impl.inner["items"]))
        if it["blanket_impl"] or it["is_negative"]:
            continue
        if it["trait"] and impl.definition_of(it["trait"]["id"])[0][-1] in IGNORED_TRAITS:
            continue
        generics = it["generics"]
        try:
            # A bound cannot elide lifetimes.
            self_type = replace(writer, lifetime="'static" if it["trait"] else None).type(it["for"])
            inside = replace(writer, self_type=self_type)
            trait = it["trait"] and trait_bound(inside, it["trait"], members)
        except UnnameableError:
            # No application can rely on this implementation either.
            continue
        if not trait:
            for member in members:
                path = f"<{inside.self_type}>::{member.name}"
                if member.kind == "function":
                    yield from check_function(inside, member, path, generics)
                else:
                    yield check_constant(inside, member, path, generics)
        elif generics["params"]:
            yield check_generic_impl(inside, trait, generics)
        else:
            plain_traits[inside.self_type].append(trait)
    for self_type, traits in plain_traits.items():
        yield f"fn check() where {self_type}: {' + '.join(sorted(traits))} {{}}"


def check_trait(writer: RustWriter, path: str) -> Iterator[str]:
    """That other crates can still implement a trait, and make a trait object of it."""
    item, generics = writer.item, writer.item.inner["generics"]
    path += writer.arguments(generics)

    def write(member: Item) -> str:
        own = member.inner["generics"]
        if member.kind == "assoc_type":
            name = member.name + writer.arguments(own)
            return f"type {name} = Inner::{name}{writer.where(own)};"
        sig = member.inner["sig"]
        inputs = ", ".join(
            f"{'self' if name == 'self' else '_'}: {writer.type(type_)}" for name, type_ in sig["inputs"]
        )
        result = writer.type(sig["output"]) if sig["output"] else "()"
        return f"fn {member.name}{writer.parameters(own)}({inputs}) -> {result}{writer.where(own)} {{ loop {{}} }}"

    members = list(map(item.child, item.inner["items"]))
    # A wrapper gets its supertraits and associated types from any other implementation.
    parameters = angled(filter(None, [writer.parameters(generics)[1:-1], f"Inner: {path}"]))
    for listed in ([it for it in members if not it.inner.get("has_body")], members):
        body = " ".join(map(write, listed))
        yield f"#[derive(Debug)] struct Mine<Inner>(Inner); impl{parameters} {path} for Mine<Inner> {{ {body} }}"
    if item.inner["is_dyn_compatible"]:
        yield f"fn check{writer.parameters(generics)}(_: &dyn {path}) {{}}"
    yield from check_impls(writer, item.inner["implementations"])


def check_item(item: Item, path: str, public_paths: Mapping[Definition, str]) -> Iterator[str]:
    """Everything that an application can rely on, except the item's other paths."""
    writer = RustWriter(item, public_paths)
    match item.kind:
        case "struct" | "enum":
            yield check_shape(writer, path)
            yield from check_impls(writer, item.inner["impls"])
        case "function":
            yield from check_function(writer, item, path, NO_GENERICS)
        case "constant":
            yield check_constant(writer, item, path, NO_GENERICS)
        case "trait":
            yield from check_trait(writer, path)
        case "type_alias":
            generics, target = item.inner["generics"], writer.type(item.inner["type"])
            alias = path + writer.arguments(generics)
            yield f"fn check{writer.parameters(generics)}(it: *const {alias}) -> *const {target} {{ it }}"
        case "module":
            pass
        case _:
            raise SystemExit(f"{path} is a {item.kind}, which {__file__} does not record yet")


def checks(workspace: Workspace, released: Iterable[str]) -> list[str]:
    """The lines for the whole API. `released` are the lines of earlier releases."""
    exports = sorted(export for crate in CRATES for export in workspace.exports(crate))
    lines = [f"use {path} as _;" for path, _ in exports]
    # The shortest path of each item comes last, and stays.
    paths = {definition: path for path, definition in sorted(exports, key=lambda it: -len(it[0]))}
    imported = {match[1] for line in released if (match := re.fullmatch(r"use ([\w:]+) as _;", line))}
    hidden = imported - {path for path, _ in exports}
    paths |= {by_name(path.split("::")[-1]): path for path in sorted(hidden, key=lambda it: (-len(it), it))}
    for definition, path in sorted(paths.items(), key=lambda it: it[1]):
        if item := workspace.item(definition):
            try:
                lines += [f"const _: () = {{ {check} }};" for check in check_item(item, path, paths)]
            except UnnameableError as error:
                sys.exit(f"{path} uses {error}: expected a type that {' or '.join(CRATES)} exports")
    return list(dict.fromkeys(lines))


def main() -> None:
    """Reads the command line and writes the file."""
    if len(sys.argv) != 2:
        sys.exit(f"usage: {sys.argv[0]} DIRECTORY")
    file = Path(sys.argv[1]).resolve() / "items.rs"
    others = (other for other in file.parent.parent.glob("*/items.rs") if other != file)
    known = {line for other in others for line in other.read_text().splitlines()}
    lines = checks(Workspace(document(ROOT)), known)
    file.write_text(HEADER + "".join(f"{line}\n" for line in lines if line not in known))


if __name__ == "__main__":
    main()
