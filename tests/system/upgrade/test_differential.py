"""Callers see the same values under faults as with the newest release. tests/releases/README.md has the rules."""

import shutil
import tempfile
from pathlib import Path

import pytest

from system.harness import programs

from .differential.compare import SEEDS, compare, read_rules, unlisted_differences, unmatched_rules

pytestmark = pytest.mark.release

REGRESSED_PROGRAM = """#!/bin/sh
case $1 in
    agent) exec {home}/release "$@" --config={home}/regressed.toml ;;
    resolve) {home}/release "$@" || SHOAL_SOCKET=/run/shoal/agent.sock exec {home}/release "$@" ;;
    *) exec {home}/release "$@" ;;
esac
"""
REGRESSED_SETTINGS = 'on_agent_failure = "critical"\n'
# Its sequence crashes the user's agent, and an agent on another host than the renderers.
PLANTED_SEED = 2
# The regressions that the program and the settings above plant. Each source of values must show one.
PLANTED = [
    {"after": "crash user", "what": "user shoal resolve db status", "was": "3", "now": "0"},
    {"after": "crash [abc]", "what": ". http .* Status", "was": "passing|warning", "now": "critical"},
    {"after": "crash [abc]", "what": ". dns A .* records"},
    {"after": "crash [bc]", "what": "a file .*"},
    {"after": "crash [bc]", "what": "a once .*"},
]


@pytest.fixture
def regressed():
    """The newest release with two bugs: an agent's crash withdraws its instances, and lookups ask another cluster."""
    # Not in `tmp_path`, because an ordinary user runs it too.
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        shutil.copy(programs.release("newest"), home / "release")
        (home / "regressed.toml").write_text(REGRESSED_SETTINGS)
        (home / "shoal").write_text(REGRESSED_PROGRAM.format(home=home))
        for path in home, *home.iterdir():
            path.chmod(0o755)
        yield home / "shoal"


def test_values_differ_only_as_accepted(shoal):
    rules = read_rules("accepted.toml")
    differences = compare(programs.release("newest"), shoal, SEEDS)
    complaints = unlisted_differences(rules, differences) + unmatched_rules(rules, differences)
    assert not complaints, "\n".join(complaints)


def test_comparison_finds_planted_regressions(regressed):
    differences = compare(programs.release("newest"), regressed, [PLANTED_SEED])

    assert unmatched_rules(PLANTED, differences) == []
    assert unlisted_differences(read_rules("accepted.toml"), differences)
