"""The code blocks of the manual, so that a test can follow a page word for word."""

from __future__ import annotations

import re
from dataclasses import dataclass

from .programs import ROOT


@dataclass(frozen=True)
class Page:
    """Markdown. Asking for something that is missing or ambiguous fails, so a test never silently runs nothing."""

    text: str

    @staticmethod
    def read(*paths: str) -> Page:
        """Concatenates these files of the checkout."""
        return Page("\n".join((ROOT / path).read_text() for path in paths))

    def section(self, heading: str, level: int = 2) -> Page:
        """The section whose heading begins like this, among those with `level` number signs."""
        found = [text for text in self.text.split(f"\n{'#' * level} ") if text.startswith(heading)]
        assert len(found) == 1, f"{len(found)} headings begin with {heading!r}: expected one"
        return Page(re.split(r"\n## ", found[0])[0])

    def blocks(self, *languages: str) -> list[str]:
        """The code blocks in these languages, in the page's order."""
        fenced = re.findall(r"^```(\w+)[^\n]*\n(.*?)^```", self.text, re.MULTILINE | re.DOTALL)
        found = [text for language, text in fenced if language in languages]
        assert found, f"{self.text.splitlines()[0]}: expected a code block in {languages}"
        return found
