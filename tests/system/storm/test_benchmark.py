"""The benchmark's callers count correctly. It opens its own sandboxes."""

import subprocess
import sys

import pytest

from system.harness import ROOT
from system.harness.machines import tail

pytestmark = [pytest.mark.release, pytest.mark.shipped]


def test_callers_count_nothing_when_calm_and_every_kind_of_sabotage(shoal, tmp_path):
    done = subprocess.run([sys.executable, ROOT / "benches/storm/main.py", shoal, "--self-test", "--keep", tmp_path])
    assert done.returncode == 0, "\n".join(f"== {log}\n{tail(log)}" for log in sorted(tmp_path.rglob("*.log")))
