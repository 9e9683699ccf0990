"""The code blocks and the promises of docs/consul/migrating.md."""

from __future__ import annotations

import re

from system.harness import Page

PAGE = Page.read("docs/consul/migrating.md")


def blocks(heading: str, languages: str = "sh") -> list[str]:
    """The commands of the section whose heading begins like this, or its files in these languages."""
    return PAGE.section(heading).blocks(*languages.split())


def seconds(before: str) -> int:
    """The number of seconds that the page names after these words."""
    (number,) = re.findall(rf"{before} (\d+) seconds", " ".join(PAGE.text.split()))
    return int(number)
