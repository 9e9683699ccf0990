"""The procedures of docs/operations/transitions.md, which `migrations.py` follows."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from system.harness import Host

from .migrations import Cluster, encryption, leak, move, rename, restore

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def runs(request, module_sandbox):
    """Starts the selected procedures together, because each spends minutes waiting."""
    selected = [case.callspec.params["procedure"] for case in request.session.items if case.path == request.path]
    clusters = {procedure: Cluster(Host(module_sandbox, procedure.__name__)) for procedure in selected}
    with ThreadPoolExecutor(len(clusters)) as pool:
        yield {procedure: pool.submit(procedure, cluster) for procedure, cluster in clusters.items()}


@pytest.mark.parametrize("procedure", [encryption, leak, rename, move, restore])
def test_procedure_fails_no_lookup(runs, procedure):
    runs[procedure].result()
