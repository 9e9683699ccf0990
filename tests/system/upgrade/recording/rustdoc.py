"""Reads rustdoc's JSON for the packages of this workspace, and follows re-exports from one package into another."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The format is unstable. https://docs.rs/rustdoc-types describes each version.
FORMAT_VERSION = 57

Json = Any
# Where an item is defined, and its kind. Unlike an id, this is the same in the JSON of every crate.
Definition = tuple[tuple[str, ...], str]


@dataclass(frozen=True)
class Item:
    """An entry in the index of a crate. The ids in it refer to that crate."""

    crate: Json
    json: Json

    @property
    def name(self) -> str:
        """Its name where it is defined."""
        return str(self.json["name"])

    @property
    def kind(self) -> str:
        """Such as `struct` or `function`."""
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        """What only items of its kind have."""
        return self.json["inner"][self.kind]

    def child(self, child_id: int) -> Item:
        """Another item of the same crate."""
        return Item(self.crate, self.crate["index"][str(child_id)])

    def definition_of(self, item_id: int) -> Definition:
        """Where an item of any crate that this one refers to is defined."""
        summary = self.crate["paths"].get(str(item_id))
        if summary is None:
            # Rustdoc omits the items of a hidden module, even those that a visible module exports.
            return (self.child(self.crate["root"]).name, str(item_id)), "hidden"
        return tuple(summary["path"]), summary["kind"]


def document(checkout: Path) -> Path:
    """Runs rustdoc on the default packages, and returns the directory with the JSON files."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", checkout / "target"))
    with tempfile.TemporaryDirectory() as work:
        # Only rustdoc gets RUSTC_BOOTSTRAP, because build scripts that see it would rebuild all dependencies.
        wrapper = Path(work) / "rustdoc"
        wrapper.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json\n')
        wrapper.chmod(0o755)
        command = ["cargo", "doc", "--locked", "--no-deps", "--lib", "--quiet"]
        subprocess.run(command, cwd=checkout, env={**os.environ, "RUSTDOC": str(wrapper)}, check=True)
    return target / "doc"


class Workspace:
    """The documented items of several crates."""

    def __init__(self, directory: Path) -> None:
        self._items: dict[Definition, Item] = {}
        for file in sorted(directory.glob("*.json")):
            crate = json.loads(file.read_text())
            if crate["format_version"] != FORMAT_VERSION:
                raise SystemExit(f"{file} has format {crate['format_version']}: expected {FORMAT_VERSION} (Rust 1.95)")
            for item_id, summary in crate["paths"].items():
                if summary["crate_id"] == 0 and item_id in crate["index"]:
                    self._items[tuple(summary["path"]), summary["kind"]] = Item(crate, crate["index"][item_id])

    def item(self, definition: Definition) -> Item | None:
        """The item, unless it is hidden or belongs to a dependency."""
        return self._items.get(definition)

    def exports(self, crate: str) -> Iterator[tuple[str, Definition]]:
        """Every path below a crate that another crate can import, and what it names."""
        return self._exports(crate, self._items[(crate,), "module"])

    def _exports(self, path: str, module: Item) -> Iterator[tuple[str, Definition]]:
        for child in map(module.child, module.inner["items"]):
            is_use = child.kind == "use"
            definition = child.definition_of(child.inner["id"] if is_use else child.json["id"])
            if is_use and child.inner["is_glob"]:
                yield from self._exports(path, self._items[definition])
                continue
            child_path = f"{path}::{child.inner['name'] if is_use else child.name}"
            yield child_path, definition
            if definition[1] == "module":
                yield from self._exports(child_path, self._items[definition])
