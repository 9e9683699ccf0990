"""The options and fixtures of all suites, and the rules for a run: it is isolated, and nothing is skipped."""

import os
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest

from system.harness import ROOT, Network, Sandbox, isolate

# Assertions in the suites' helper modules show their operands too.
SUITES = {file.parent.name for file in Path(__file__).parent.glob("*/__init__.py")} - {"harness"}
pytest.register_assert_rewrite(*(f"system.{suite}" for suite in SUITES))


def pytest_addoption(parser: pytest.Parser) -> None:
    """All options are here, because pytest loads a suite's conftest.py too late when it runs all suites."""
    parser.addoption("--shoal", type=Path, default=ROOT / "target/debug/shoal", help="the binary under test")
    parser.addoption("--set", action="append", default=[], metavar="NAME=NUMBER", help="a suite's seed or size")


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session: pytest.Session) -> None:
    """Enters the run's PID namespace before a test module can start a thread."""
    options = session.config.option
    if options.collectonly:
        return
    if os.geteuid() != 0:
        raise pytest.UsageError("expected to run as root, because system tests create namespaces")
    if not (options.shoal.is_file() and os.access(options.shoal, os.X_OK)):
        raise pytest.UsageError(f"--shoal={options.shoal}: expected a binary, as `cargo test --no-run` makes")
    for pair in options.set:
        if not pair.partition("=")[2].isdecimal():
            raise pytest.UsageError(f"--set={pair}: expected NAME=NUMBER")
    isolate()


def _forbid_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped:
        report.outcome = "failed"
        report.longrepr = f"a system test must not be skipped or expected to fail: {report.longrepr}"
        # With this attribute, pytest would not count the failure in its exit status.
        vars(report).pop("wasxfail", None)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Fails a skipped module."""
    report = yield
    _forbid_skip(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Fails a skipped test, and adds the logs to a failure."""
    report = yield
    _forbid_skip(report)
    if report.failed and Sandbox.current:
        report.sections.append(("Logs", Sandbox.current.logs()))
    return report


@pytest.fixture(scope="session")
def shoal(pytestconfig: pytest.Config) -> Path:
    """The binary under test."""
    return Path(pytestconfig.invocation_params.dir, pytestconfig.option.shoal).resolve()


@pytest.fixture(scope="session")
def setting(pytestconfig: pytest.Config) -> Callable[[str, int], int]:
    """`setting("seed", 1)` is the number from `--set seed=NUMBER`, or else 1."""
    numbers = dict(pair.split("=") for pair in pytestconfig.option.set)
    return lambda name, default: int(numbers.get(name, default))


@pytest.fixture
def sandbox(shoal: Path) -> Iterator[Sandbox]:
    """A sandbox for one test."""
    with Sandbox(shoal) as opened:
        yield opened


@pytest.fixture(scope="module")
def module_sandbox(shoal: Path) -> Iterator[Sandbox]:
    """A sandbox for all tests of a file, for a cluster that is slow to start."""
    with Sandbox(shoal) as opened:
        yield opened


@pytest.fixture
def network(sandbox: Sandbox) -> Network:
    """The network 10.0.0.0/24 in the test's sandbox."""
    return Network(sandbox)


@pytest.fixture(scope="session", autouse=True)
def _create_base_of_tmp_path(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Otherwise pytest could create the directory in a sandbox, and later tests would not find it."""
    tmp_path_factory.getbasetemp()
