"""The code blocks of docs/operations/segments.md."""

from __future__ import annotations

import tomllib
from dataclasses import dataclass

from system.harness import Page


@dataclass
class Recipe:
    """What the page tells an operator to run and to deploy, word for word."""

    keygen: str
    # By the name of the cluster.
    configurations: dict[str, str]
    gateway_configuration: str
    ruleset: str
    lookups: str

    @staticmethod
    def read() -> Recipe:
        """Reads the page. Fails if a block is missing or ambiguous."""
        page = Page.read("docs/operations/segments.md")
        configurations = {tomllib.loads(text).get("cluster", ""): text for text in page.blocks("toml")}
        gateway_configuration = configurations.pop("")
        (ruleset,) = page.blocks("nft")
        keygen, lookups = page.blocks("sh")
        return Recipe(keygen, configurations, gateway_configuration, ruleset, lookups)
