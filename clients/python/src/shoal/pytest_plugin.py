"""The fixtures `shoal_sandbox` and `shoal_sandbox_factory`. pytest loads this module by itself."""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, suppress
from typing import Any

import pytest

from shoal.sandbox import Sandbox, SandboxError, running


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option for a program that is not on `PATH`."""
    parser.addoption("--shoal-binary", default="shoal", metavar="PATH", help="the program that runs Shoal's sandboxes")


def _bypass_proxy(sandbox: Sandbox, patch: pytest.MonkeyPatch) -> None:
    """Exempt the sandbox's addresses from `http_proxy`, because a proxy cannot reach this machine's loopback."""
    addresses = [*(host.http.host for host in sandbox.hosts), "127.0.0.1"]
    lower, upper = os.environ.get("no_proxy", ""), os.environ.get("NO_PROXY", "")
    # Programs read only one of the two, so a variable that we create must not hide the entries of the other.
    for name, value in ("no_proxy", lower or upper), ("NO_PROXY", upper or lower):
        if value.strip() != "*":
            entries = [value] if value else []
            entries += [address for address in addresses if address not in value.split(",")]
            patch.setenv(name, ",".join(entries))


@pytest.fixture
def shoal_sandbox_factory(pytestconfig: pytest.Config) -> Iterator[Callable[..., Sandbox]]:
    """Start sandboxes with the arguments of `shoal.sandbox.Sandbox`. They end with the test.

    Until then, `no_proxy` and `NO_PROXY` also list the addresses at which the test reaches them.
    """
    with pytest.MonkeyPatch.context() as patch, ExitStack() as started:

        def start(*args: Any, **options: Any) -> Sandbox:
            options.setdefault("binary", pytestconfig.getoption("shoal_binary"))
            sandbox = started.enter_context(Sandbox(*args, **options))
            _bypass_proxy(sandbox, patch)
            return sandbox

        yield start


@pytest.fixture
def shoal_sandbox(shoal_sandbox_factory: Callable[..., Sandbox]) -> Sandbox:
    """Start a fresh cluster of three hosts."""
    return shoal_sandbox_factory()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any, None]:
    """Attach the timeline, logs and lookups of each running sandbox to a failure."""
    report = (yield).get_result()
    for sandbox in running if report.failed else ():
        report.sections += [(f"Shoal log of {title}", text) for title, text in sandbox.logs().items() if text]
        with suppress(SandboxError):
            timeline, _, lookups = sandbox.report().rpartition("\n\n")
            report.sections.insert(0, ("Shoal timeline", timeline))
            report.sections.append(("Shoal lookups", lookups))
