"""The code blocks and the promises of docs/consul.md, with its preparation and its rollback."""

from __future__ import annotations

import re
from pathlib import Path

PAGES = ("docs/consul-preparation.md", "docs/consul.md", "docs/consul-rollback.md")
TEXT = "\n".join((Path(__file__).parents[2] / path).read_text() for path in PAGES)


def blocks(heading: str, languages: str = "sh", page: str = TEXT) -> list[str]:
    """The commands of the section whose heading begins like this, or its files in these languages."""
    (section,) = (it for it in page.split("\n## ") if it.startswith(heading))
    found = re.findall(r"^```(\w+)[^\n]*\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    return [text for language, text in found if language in languages.split()]


def seconds(before: str) -> int:
    """The number of seconds that the page names after these words."""
    (number,) = re.findall(rf"{before} (\d+) seconds", " ".join(TEXT.split()))
    return int(number)
