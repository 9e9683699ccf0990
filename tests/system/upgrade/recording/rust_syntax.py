"""Writes the types, bounds and signatures of rustdoc's JSON as Rust, with paths that another crate can use."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from .rustdoc import Definition, Item, Json

PRELUDE = {
    *("AsRef", "Box", "Clone", "Copy", "Default", "DoubleEndedIterator", "Eq", "ExactSizeIterator", "Fn", "FnMut"),
    *("FnOnce", "From", "Future", "Into", "IntoIterator", "Iterator", "Option", "Ord", "PartialEq", "PartialOrd"),
    *("Result", "Send", "Sized", "String", "Sync", "ToString", "TryFrom", "Unpin", "Vec"),
}
# Items of dependencies that the tests cannot import as `CRATE::NAME`.
FOREIGN_PATHS = {
    "archery::shared_pointer::kind::arc::ArcK": "imbl::shared_ptr::DefaultSharedPtr",
    "axum_core::body::Body": "axum::body::Body",
    "clap_builder::builder::command::Command": "clap::Command",
    "futures_core::stream::Stream": "futures_util::Stream",
    "futures_util::future::either::Either": "futures_util::future::Either",
    "futures_util::future::ready::Ready": "futures_util::future::Ready",
    "http_body::Body": "hyper::body::Body",
    "hyper::body::incoming::Incoming": "hyper::body::Incoming",
    "hyper::service::service::Service": "hyper::service::Service",
    "rand::rngs::small::SmallRng": "rand::rngs::SmallRng",
    "serde_core::de::DeserializeOwned": "serde::de::DeserializeOwned",
    "tokio::runtime::handle::Handle": "tokio::runtime::Handle",
    "tokio::sync::mpsc::bounded::Receiver": "tokio::sync::mpsc::Receiver",
    "tokio::sync::mpsc::bounded::Sender": "tokio::sync::mpsc::Sender",
    "tokio::sync::oneshot::Sender": "tokio::sync::oneshot::Sender",
}
FOREIGN_CRATES = {"clap_builder": "clap", "serde_core": "serde", "tracing_core": "tracing"}


class UnnameableError(Exception):
    """A signature has a type that the tests cannot import."""


def by_name(name: str) -> Definition:
    """Stands for a hidden type, whose path only an earlier release's recording has."""
    return (name,), "hidden"


def angled(arguments: Iterable[str]) -> str:
    """`<A, B>`, or nothing without arguments."""
    text = ", ".join(arguments)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class RustWriter:
    """Writes the types that occur in one item."""

    item: Item
    public_paths: Mapping[Definition, str]
    self_type: str = "Self"
    # Replaces elided lifetimes.
    lifetime: str | None = None
    # Added to each `impl Trait`.
    extra_bounds: str = ""

    def type(self, json: Json) -> str:
        """A type."""
        ((kind, it),) = json.items()
        match kind:
            case "primitive":
                return "!" if it == "never" else str(it)
            case "generic":
                return self.self_type if it == "Self" else str(it)
            case "resolved_path":
                return self.path(it)
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' if len(it) == 1 else ''})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                lifetime, inner = self._lifetime(it["lifetime"]), self.type(it["type"])
                if "impl_trait" in it["type"] or "dyn_trait" in it["type"]:
                    inner = f"({inner})"
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' if it['is_mutable'] else ''}{inner}"
            case "impl_trait":
                return f"impl {self.bounds(it)}{self.extra_bounds}"
            case "dyn_trait":
                lifetimes = [self._lifetime(it["lifetime"])] if it["lifetime"] else []
                return "dyn " + " + ".join([*map(self._trait, it["traits"]), *lifetimes])
            case "function_pointer":
                return "fn" + self._call([type_ for _, type_ in it["sig"]["inputs"]], it["sig"]["output"])
            case "qualified_path":
                owner = self.type(it["self_type"])
                if it["trait"] and it["trait"]["path"]:
                    owner = f"<{owner} as {self.path(it['trait'])}>"
                return f"{owner}::{it['name']}{self._arguments(it['args'])}"
        raise SystemExit(f"{self.item.name} has a type of the kind {kind}, which {__file__} does not write yet")

    def path(self, json: Json, constraints: Iterable[str] = ()) -> str:
        """A type or trait with its arguments."""
        definition = self.item.definition_of(json["id"])
        if definition[1] == "hidden" and definition not in self.public_paths:
            definition = (definition[0][0], json["path"].split("::")[-1]), "hidden"
        return self._public_path(definition) + self._arguments(json["args"], constraints)

    def bounds(self, bounds: Json) -> str:
        """`A + B`."""
        return " + ".join(map(self._bound, bounds))

    def parameters(self, *generics: Json) -> str:
        """`<'a, T: Bound>`, for the generics of an item and of those around it."""
        return angled(map(self._parameter, _declared(generics)))

    @staticmethod
    def arguments(generics: Json, *, with_lifetimes: bool = True) -> str:
        """`<'a, T>`."""
        return angled(it["name"] for it in _declared([generics]) if with_lifetimes or "lifetime" not in it["kind"])

    def where(self, *generics: Json, more: Iterable[str] = ()) -> str:
        """` where T: Bound`, or nothing."""
        predicates = [it["bound_predicate"] for one in generics for it in one["where_predicates"]]
        clauses = [f"{self._binder(it)}{self.type(it['type'])}: {self.bounds(it['bounds'])}" for it in predicates]
        text = ", ".join([*clauses, *more])
        return f" where {text}" if text else ""

    def _public_path(self, definition: Definition) -> str:
        segments, _ = definition
        crate, name = segments[0], segments[-1]
        if definition in self.public_paths:
            return self.public_paths[definition]
        if crate in {"core", "alloc", "std"}:
            return name if name in PRELUDE and segments[1] not in {"fmt", "io"} else f"std::{segments[1]}::{name}"
        if crate.startswith("shoal") and by_name(name) in self.public_paths:
            return self.public_paths[by_name(name)]
        if crate.startswith("shoal") or crate == "foca":
            raise UnnameableError("::".join(segments))
        return FOREIGN_PATHS.get("::".join(segments), f"{FOREIGN_CRATES.get(crate, crate)}::{name}")

    def _lifetime(self, written: str | None) -> str:
        return (self.lifetime if written in {None, "'_"} else None) or written or ""

    def _call(self, inputs: Json, output: Json) -> str:
        # Elided lifetimes in `Fn(&A) -> &B` belong to that call.
        inner = replace(self, lifetime=None)
        return f"({', '.join(map(inner.type, inputs))}){f' -> {inner.type(output)}' if output else ''}"

    def _arguments(self, json: Json, constraints: Iterable[str] = ()) -> str:
        if json is None:
            return angled(constraints)
        if call := json.get("parenthesized"):
            return self._call(call["inputs"], call["output"])
        listed = json["angle_bracketed"]
        return angled(
            [*map(self._argument, listed["args"]), *map(self._constraint, listed["constraints"]), *constraints]
        )

    def _argument(self, json: Json) -> str:
        if "lifetime" in json:
            return self._lifetime(json["lifetime"])
        return self.type(json["type"]) if "type" in json else str(json["const"]["expr"])

    def _constraint(self, json: Json) -> str:
        binding = json["binding"]
        if "equality" in binding:
            return f"{json['name']} = {self.type(binding['equality']['type'])}"
        return f"{json['name']}: {self.bounds(binding['constraint'])}"

    def _binder(self, json: Json) -> str:
        return f"for{angled(it['name'] for it in json['generic_params'])} " if json["generic_params"] else ""

    def _trait(self, json: Json) -> str:
        return f"{self._binder(json)}{'?' if json.get('modifier') == 'maybe' else ''}{self.path(json['trait'])}"

    def _bound(self, json: Json) -> str:
        if "outlives" in json:
            return self._lifetime(json["outlives"])
        if "use" in json:
            return f"use<{', '.join(it.get('param') or self._lifetime(it['lifetime']) for it in json['use'])}>"
        return self._trait(json["trait_bound"])

    def _parameter(self, json: Json) -> str:
        ((kind, it),) = json["kind"].items()
        if kind == "const":
            return f"const {json['name']}: {self.type(it['type'])}"
        bounds = " + ".join(it["outlives"]) if kind == "lifetime" else self.bounds(it["bounds"])
        return f"{json['name']}: {bounds}" if bounds else str(json["name"])


def _declared(generics: Iterable[Json]) -> list[Json]:
    """The parameters with the lifetimes first, without those that stand for `impl Trait` or `'_`."""
    listed = [it for one in generics for it in one["params"]]
    named = [it for it in listed if it["name"] != "'_" and not it["kind"].get("type", {}).get("is_synthetic")]
    return sorted(named, key=lambda it: "lifetime" not in it["kind"])
