"""The programs from which the tests upgrade."""

import os
from pathlib import Path

import pytest

from system.harness import programs

# `.ci/upgrade NEW OLD...` passes absolute paths, one per line, in place of the newest release.
OTHER_PROGRAMS = os.environ.get("SHOAL_UPGRADE_FROM", "").splitlines()


@pytest.fixture(params=OTHER_PROGRAMS or ["newest"])
def old(request: pytest.FixtureRequest) -> Path:
    """The binary of the newest release."""
    return Path(request.param) if OTHER_PROGRAMS else programs.release(request.param)
