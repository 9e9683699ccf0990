"""Makes the pictures of the manual: `main.py PATH-OF-SHOAL DIRECTORY`.

The demo, `shoal top` and the dashboard show the same moment: the demo's shop after a host and a service have failed.
"""

from __future__ import annotations

import math
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import timeline
from browser import Browser  # type: ignore[import-not-found]
from terminal import Terminal


def save(page: Any, file: Path) -> None:
    """Saves a screenshot with a small palette, which keeps it at some tens of kilobytes."""
    page.screenshot(file)
    subprocess.run(["pngquant", "--force", "--strip", "--nofs", "--output", file, "64", file], check=True)
    page.close()


def save_screen(browser: Any, terminal: Terminal, work: Path, file: Path) -> None:
    """Saves what a terminal shows."""
    html = work / f"{file.stem}.html"
    html.write_text(terminal.html())
    page = browser.page(html.as_uri())
    page.wait("document.querySelector('pre')", "the screen")
    box = page.eval("document.querySelector('pre').getBoundingClientRect().toJSON()")
    page.size(math.ceil(box["width"]), math.ceil(box["height"]))
    save(page, file)


def save_shop(shoal: Path, browser: Any, work: Path, directory: Path) -> None:
    """Saves the demo, `shoal top` and the dashboard."""
    with ExitStack() as stack:
        command = ["env", f"TMPDIR={work}", str(shoal), "demo"]
        demo = stack.enter_context(closing(Terminal(work / "demo", command, 104, 31)))
        socket, url = demo.wait_for(r"\S+/n1\.sock"), demo.wait_for(r"http://\S+")
        demo.press("Enter")
        demo.wait_for("the shop is open")
        top = stack.enter_context(closing(Terminal(work / "top", [str(shoal), "top", "--socket", socket], 116, 24)))
        top.wait_for(r"probes \d\.\d/s")
        demo.press("3", "k")
        demo.wait_for("was killed")
        demo.press("2", "c")
        demo.wait_for("crashed:")
        save_screen(browser, demo, work, directory / "demo.png")
        save_screen(browser, top, work, directory / "top.png")

        page = browser.page(url, width=1340, height=540)
        page.wait("document.querySelector('a.service') && document.querySelector('.routing')", "the services")
        save(page, directory / "dashboard.png")


def save_report(shoal: Path, browser: Any, work: Path, file: Path) -> None:
    """Saves the top of a simulation report."""
    subprocess.run(
        [shoal, "simulate", "simulations/outages/failover.toml", "--out", work, "-q"], check=True, capture_output=True
    )
    page = browser.page((work / "failover/report.html").as_uri(), width=1180, height=590)
    page.wait("document.querySelector('svg')", "a chart")
    save(page, file)


def main() -> None:
    """Reads the command line and writes all pictures."""
    shoal, directory = Path(sys.argv[1]), Path(sys.argv[2])
    with tempfile.TemporaryDirectory() as work, closing(Browser()) as browser:
        save_shop(shoal, browser, Path(work), directory)
        save_report(shoal, browser, Path(work), directory / "report.png")
    (directory / "host-failure.svg").write_text(timeline.draw(shoal))


main()
