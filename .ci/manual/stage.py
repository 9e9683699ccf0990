"""Collects the sources of the site for mdBook: `stage.py DIRECTORY`, run in the root of the checkout.

mdBook publishes everything in its source directory, so that cannot be the checkout. Pages and the files that they link
to keep their paths, so their links need no rewriting. Only the opening page moves, to the root of the site. The table
of contents becomes both `SUMMARY.md` and `llms.txt`.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

CONTENTS = Path("docs/README.md")
OPENING = Path("docs/index.md")
LOGO = Path("src/serve/api/ui/icon.svg")
# The path of a relative link, without its anchor.
LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")
INTRODUCTION = """\
# Shoal

> Shoal is a service directory without servers. An agent on each host runs health checks, shares the results by gossip,
> and serves lookups through DNS, Consul's HTTP API and xDS.

Start with the [overview](README.md).
"""


def resolve(page: Path, link: str) -> Path:
    """Returns the target of a link on `page`, relative to the checkout."""
    return Path(os.path.normpath(page.parent / link))


def targets(page: Path) -> set[Path]:
    """Returns the files and directories that `page` links to."""
    return {resolve(page, link) for link in LINK.findall(page.read_text())}


def from_root(page: Path) -> str:
    """Returns the text of `page`, with its links relative to the checkout."""
    return LINK.sub(lambda link: str(resolve(page, link[0])), page.read_text())


def opening_page() -> str:
    """Returns the opening page for the root of the site, with the logo and the version in its title."""
    version = re.findall(r'^version = "(.+)"$', Path("Cargo.toml").read_text(), re.MULTILINE)[0]
    title, body = from_root(OPENING).split("\n", 1)
    name = title.removeprefix("# ")
    return f'# <img class="logo" src="{LOGO}" alt=""> {name} <span class="version">{version}</span> {{#top}}\n{body}'


def sidebar(summary: str) -> str:
    """Returns `SUMMARY.md`. mdBook cannot collapse a part, so each part becomes a chapter that has no page."""
    heading, *entries = summary.replace(f"({OPENING})", "(index.md)").splitlines()
    lines = [heading]
    for line in entries:
        if line.startswith("# "):
            lines.append(f"- [{line.removeprefix('# ')}]()")
        elif line.lstrip().startswith("- "):
            lines.append(f"  {line}")
        elif not line.startswith("<"):  # `<details>` folds a part on the page of contents
            lines.append(line)
    return "\n".join(lines) + "\n"


def llms_txt(summary: str) -> str:
    """Returns an index of the Markdown pages, with a flat list for each part of the manual."""
    lines = [INTRODUCTION.rstrip()]
    for line in summary.splitlines()[1:]:
        if line.startswith("# "):
            lines.append(f"\n#{line}\n")
        elif line.lstrip().startswith("- "):
            lines.append(line.lstrip())
    return "\n".join(lines) + "\n"


def main() -> None:
    """Fills the directory, or exits with status 1 if the navigation lacks a page."""
    staged = Path(sys.argv[1])
    names = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    files = {Path(name) for name in names.split("\0") if Path(name).is_file()}
    pages = {file for file in files if file.suffix == ".md"}
    if unlisted := sorted(pages - targets(CONTENTS)):
        sys.exit("\n".join(f"site: {page} is not in the navigation: add it to {CONTENTS}" for page in unlisted))

    linked = {target for page in pages for target in targets(page)} | {LOGO}
    for file in files:
        if file in linked or file.parent in linked:
            (staged / file.parent).mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, staged / file)

    summary = from_root(CONTENTS)
    (staged / "index.md").write_text(opening_page())
    (staged / "SUMMARY.md").write_text(sidebar(summary))
    (staged / "llms.txt").write_text(llms_txt(summary))


if __name__ == "__main__":
    main()
