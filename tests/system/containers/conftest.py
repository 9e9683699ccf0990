"""Each file of Docker's cases shares one daemon and one cluster."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from system.harness import Sandbox, programs

from .cluster import Cluster
from .engines import BASE, CONTAINERFILE, Docker


@pytest.fixture(scope="module")
def docker(module_sandbox: Sandbox) -> Iterator[Docker]:
    """The daemon."""
    daemon = Docker(module_sandbox)
    yield daemon
    daemon.remove_all()


@pytest.fixture(scope="module")
def cluster(module_sandbox: Sandbox, docker: Docker) -> Cluster:
    """Two agents, and `shoal containers`."""
    started = Cluster(module_sandbox)
    started.start_registrar()
    return started


@pytest.fixture(scope="module")
def image(module_sandbox: Sandbox, docker: Docker, shoal: Path) -> str:
    """The name of Shoal's image, which Docker has built on a stand-in for `BASE`."""
    docker("import", programs.outside("tests/system/containers/base-image"), BASE)
    context = module_sandbox.home / "program"
    context.mkdir()
    shutil.copy(shoal, context / "shoal")
    docker("build", "--file", CONTAINERFILE, "--target=prebuilt", "--build-arg=PROGRAM=shoal", "--tag=shoal", context)
    return "shoal"
