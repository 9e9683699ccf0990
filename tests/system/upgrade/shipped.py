"""Runs what a release shipped with a given program, and returns the results for `behaviour.py` to compare."""

from __future__ import annotations

import grp
import json
import math
import os
import re
import sys
import textwrap
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from system.harness import Sandbox, programs

# For a whole test suite or simulation, unoptimised and on a busy machine.
TIMEOUT_S = 3600
# A larger sample of a scenario's grid can take minutes, so only its first point runs.
POINTS_MAX = 3
FENCED = re.compile(r"^ *```(toml|hcl)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
CONFIG_MAP = re.compile(r"^  shoal\.(toml): \|\n((?:    .*\n|\n)+)", re.MULTILINE)


@dataclass
class Result:
    """What one command, block or test did."""

    # An exit status, or a word such as "passed".
    status: int | str
    stdout: str = ""
    # Explains a difference to people. It is not compared.
    detail: str = ""


# By a name that is unique in the release, such as `docs/api.md:84`.
Results = dict[str, Result]


class Release:
    """A release's program and source. `work` is a new directory that is also visible outside the sandbox."""

    def __init__(self, sandbox: Sandbox, commit: str, work: Path) -> None:
        self.sandbox = sandbox
        self.commit = commit
        self.work = work
        self.source = work / "source"
        self.program = programs.release(commit)
        self.source.mkdir(parents=True)
        programs.outside("git", "archive", "--output", work / "source.tar", commit)
        sandbox.run("tar", "xf", work / "source.tar", "-C", self.source)

    def run(self, *command: str | Path) -> Result:
        """Runs a command that may fail."""
        done = self.sandbox.attempt(*command, timeout_s=TIMEOUT_S)
        return Result(done.returncode, done.stdout, done.stderr)

    def files(self, pattern: str) -> Iterator[tuple[str, Path]]:
        """The names and paths of the matching files."""
        for path in sorted(self.source.glob(pattern)):
            yield str(path.relative_to(self.source)), path

    def excerpts(self, pattern: str, excerpt: re.Pattern[str]) -> Iterator[tuple[str, Path]]:
        """Writes each match in these files to a file of its own. The two groups are its extension and its text."""
        for name, path in self.files(pattern):
            text = path.read_text()
            for match in excerpt.finditer(text):
                line = text.count("\n", 0, match.start()) + 1
                file = self.work / f"{name.replace('/', '-')}-{line}.{match[1]}"
                file.write_text(textwrap.dedent(match[2]))
                yield f"{name}:{line}", file


def client_tests(release: Release, program: Path) -> Results:
    """Runs the tests of the release's Python client, with that client."""
    client = release.source / "clients/python"
    venv = release.work / "venv"
    report = release.work / "pytest.xml"
    programs.outside(sys.executable, "-m", "venv", "--without-pip", venv)
    packages = [str(client), "pytest", "gunicorn", "aiohttp", "httpx", "psycopg[binary]", "requests"]
    programs.outside(sys.executable, "-m", "pip", "--python", venv, "install", "--no-compile", *packages)
    pytest = release.run(venv / "bin/pytest", f"--shoal-binary={program}", "--junit-xml", report, client)
    assert pytest.status in (0, 1), f"{release.commit}: pytest did not run the tests\n{pytest.stdout}{pytest.detail}"
    results = {}
    for case in ElementTree.parse(report).iter("testcase"):
        problems = [child for child in case if child.tag in ("failure", "error", "skipped")]
        name = f"clients/python {case.get('classname')}.{case.get('name')}"
        detail = "\n".join(problem.text or "" for problem in problems)
        results[name] = Result(problems[0].tag if problems else "passed", detail=detail)
    return results


def pages(release: Release, program: Path) -> Results:
    """Runs the blocks of the release's pages."""
    record = release.work / "pages.json"
    # Cargo needs the real environment. Its report goes to stderr, so that a failure shows it.
    programs.outside("sh", "-c", '.ci/docs record "$@" >&2', "sh", release.source, program, record)
    results = {}
    for block in json.loads(record.read_text()):
        # Otherwise a block that fails with both programs, for lack of a tool, would pass.
        if program == release.program:
            assert block["status"] == block["documented"], (
                f"{release.commit} {block['block']} fails with the release's own program: {block['detail']}"
            )
        results[block["block"]] = Result(block["status"], block["stdout"], block["detail"])
    return results


def with_stand_ins(release: Release, text: str) -> str:
    """Replaces the keys, tokens, certificates, users and groups that a configuration expects on its host."""
    key = release.work / "key.pem"
    certificate = release.work / "cert.pem"
    if not key.exists():
        subject = ["-subj", "/CN=localhost", "-addext", "basicConstraints=CA:FALSE"]
        release.sandbox.run(
            "openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", *subject, "-keyout", key, "-out", certificate
        )

    def stand_in(match: re.Match[str]) -> str:
        setting = match[1]
        file = release.work / setting
        if match[2].endswith(".pem"):
            file = key if setting.endswith("key_file") else certificate
        elif not file.exists():
            # A gossip key also serves as a token.
            release.sandbox.run(release.program, "keygen", file)
        return f'{setting} = "{file}"'

    text = re.sub(r'^(\w+_file) = "(.*?)"', stand_in, text, flags=re.MULTILINE)
    group = grp.getgrgid(os.getgid()).gr_name
    text = text.replace('socket_group = "shoal"', f'socket_group = "{group}"')
    settings, heading, access = text.partition("[access]\n")
    access = re.sub(r'"\w+"(?=[],])', '"root"', access)
    return settings + heading + re.sub(r'"@\w+"', f'"@{group}"', access)


def configurations(release: Release, program: Path) -> Results:
    """Checks the configuration files that are not `toml config` blocks, which `pages` runs."""
    examples = [
        *release.files("packaging/system/*.toml"),
        *release.excerpts("packaging/kubernetes/*.yaml", CONFIG_MAP),
        *release.excerpts("docs/**/*.md", FENCED),
    ]
    results = {}
    for name, path in examples:
        file = release.work / f"example{path.suffix}"
        file.write_text(with_stand_ins(release, path.read_text()))
        # Some blocks are fragments or configure other programs, so the release's program decides which count.
        if release.run(release.program, "config", "check", "--config", file).status == 0:
            result = release.run(program, "config", "check", "--config", file)
            results[name] = Result(result.status, detail=result.detail)
    return results


def scenarios(release: Release, program: Path) -> Results:
    """Runs one seed of the sample of each scenario file, and of each complete example in the simulator's manual."""
    examples = [example for example in release.excerpts("simulations/*.md", FENCED) if is_scenario(example[1])]
    files = [(name, path) for name, path in release.files("simulations/**/*.toml") if path.name != "Cargo.toml"]
    results = {}
    reports = []
    for name, path in [*files, *examples]:
        options = ["--sample", "--seeds", "1", "--jobs", "1", "--format", "json", "--quiet"]
        sample = tomllib.loads(path.read_text()).get("grid_sample", {})
        if math.prod(map(len, sample.values())) > POINTS_MAX:
            options += [f"--set={parameter}={values[0]}" for parameter, values in sample.items()]
        result = release.run("nice", program, "simulate", path, *options)
        results[name] = Result(result.status, detail=result.detail)
        reports.append(result.stdout)
    # The fields of a report depend on what happens in the run, and a seed gives another run in another version.
    results["simulations"] = Result(0, "".join(reports))
    return results


def is_scenario(path: Path) -> bool:
    """Whether an example is a complete scenario file."""
    text = path.read_text()
    return "[[nodes]]" in text and "[expect" in text
