"""The code blocks and the promises of docs/consul.md."""

from __future__ import annotations

import re
from pathlib import Path

TEXT = (Path(__file__).parents[2] / "docs/consul.md").read_text()


def blocks(heading: str) -> list[str]:
    """The commands and files of the section whose heading begins like this."""
    (section,) = (it for it in TEXT.split("\n## ") if it.startswith(heading))
    found = re.findall(r"^```(\w+)[^\n]*\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    return [text for language, text in found if language != "text"]


def seconds(before: str) -> int:
    """The number of seconds that the page names after these words."""
    (number,) = re.findall(rf"{before} (\d+) seconds", " ".join(TEXT.split()))
    return int(number)
