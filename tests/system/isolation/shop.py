"""The shop of the sandbox's reference, word for word."""

from __future__ import annotations

import re
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/sandbox.md"


def write_shop(directory: Path, *, retries: bool = True) -> None:
    """Saves the page's two servers and their test."""
    for block in re.finditer(r"```py isolated\n(# (\S+)\n.*?)```", PAGE.read_text(), re.DOTALL):
        text = block[1] if retries else block[1].replace("ATTEMPTS = 2", "ATTEMPTS = 1")
        (directory / block[2]).write_text(text)
