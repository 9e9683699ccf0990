"""Runs the shell blocks of a page on the hosts that their `host=` names, and compares the printed output."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from system.harness import Page, concurrently

from .datacenter import Server, poll_slowly

BLOCK = re.compile(r"^```sh([^\n]*)\n(.*?)^```\n(?:\n```text\n(.*?)^```)?", re.MULTILINE | re.DOTALL)
FILE = re.compile(r"^```(?:ini|text)\n# (add to )?(/\S+)\n(.*?)^```", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Block:
    """In `expected`, `...` stands for any text on a line, and a space for any number of spaces."""

    place: str
    script: str
    expected: str
    polls: bool

    @staticmethod
    def all_of(page: Page) -> list[Block]:
        """The blocks that name a host, in the page's order."""
        found = [
            Block(place[1], script, expected, "until" in options.split())
            for options, script, expected in BLOCK.findall(page.text)
            if (place := re.search(r"host=(\S+)", options))
        ]
        assert found, f"{page.text.splitlines()[0]}: expected a block with host="
        return found

    def run(self, host: Server) -> None:
        """Runs the block on one host."""
        parts = (" +".join(map(re.escape, re.split(" +", part))) for part in self.expected.strip().split("..."))
        pattern = ".*".join(parts)
        if not self.polls:
            printed = host.output(self.script)
            assert not self.expected or re.fullmatch(pattern, printed), f"{host.name}: {self.script} printed {printed}"
            return
        outputs: list[str] = []

        def matches() -> object:
            outputs.append(host.output(f"set +e\n{self.script}true"))
            return re.fullmatch(pattern, outputs[-1])

        try:
            poll_slowly(f"{host.name}: {self.script} prints {self.expected}", matches)
        except AssertionError as error:
            error.add_note(f"it last printed: {outputs[-1:]}")
            raise


def install_files(page: Page, host: Server) -> None:
    """Writes the blocks that begin with `# PATH`, and appends those that begin with `# add to PATH`."""
    files = FILE.findall(page.text)
    assert files, f"{page.text.splitlines()[0]}: expected a block that names its file"
    for appends, path, text in files:
        host.output(f"mkdir -p $(dirname {path}); cat {'>>' if appends else '>'} {path}", text)
    host.output("systemctl daemon-reload")


def follow(blocks: Sequence[Block], places: Mapping[str, Sequence[Server]]) -> None:
    """Runs each block on all of its hosts at once."""
    for block in blocks:
        concurrently([partial(block.run, host) for host in places[block.place]])
