"""The code blocks of docs/segments.md."""

from __future__ import annotations

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs/segments.md"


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
        """Reads the page. Raises `ValueError` if a block is missing or ambiguous."""
        blocks: dict[str, list[str]] = {}
        for language, text in re.findall(r"^```(\w+)[^\n]*\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL):
            blocks.setdefault(language, []).append(text)
        configurations = {tomllib.loads(text).get("cluster", ""): text for text in blocks["toml"]}
        gateway_configuration = configurations.pop("")
        (ruleset,) = blocks["nft"]
        keygen, lookups = blocks["sh"]
        return Recipe(keygen, configurations, gateway_configuration, ruleset, lookups)
