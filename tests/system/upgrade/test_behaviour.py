"""What each release in `.ci/release` shipped still works. tests/releases/README.md has the rules."""

import textwrap
from functools import partial

import pytest

from system.harness import concurrently, programs

from .behaviour import CORRECTED, PARTS, compare, corrected_differences
from .shipped import Release

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def releases(module_sandbox, tmp_path_factory):
    programs.debian("python3-venv", "openssl", "go:golang-go")
    return [Release(module_sandbox, commit, tmp_path_factory.mktemp(commit)) for commit in programs.releases()]


@pytest.mark.parametrize("part", PARTS)
def test_exit_statuses_and_json_fields_are_kept(shoal, releases, part):
    listed = corrected_differences(part)

    differences = {}
    for found in concurrently([partial(compare, part, shoal, release) for release in releases]):
        differences |= found

    for difference in sorted(differences.keys() - listed):
        print(f"DIFFERS: {difference}\n{textwrap.indent(differences[difference], '    ')}".rstrip())
    assert set(differences) == listed, f"expected exactly the differences in {CORRECTED}"
