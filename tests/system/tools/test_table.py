"""The manual's tables of tools claim exactly what the tests do."""

import re

import pytest

from system.harness import ROOT, Page

from . import registrator
from .scenario import TOOLS
from .test_registration import VAULT_VERSION

pytestmark = pytest.mark.release


def rows(heading):
    text = Page.read("docs/consul/compatibility.md").section(heading, level=3).text
    return [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| ")][1:]


def versions(path, pattern):
    return " and ".join(sorted(re.search(pattern, (ROOT / path).read_text()).groups(), key=minor_version))


def minor_version(version):
    return int(version.split(".")[1])


def test_discovery_table_lists_the_tools_of_the_scenarios():
    table = rows("Tools that discover")

    assert [row[:3] for row in table] == [
        [tool.name, f"{tool.method} {tool.version}", tool.selection.value] for tool in TOOLS
    ]
    for (*_, needs), tool in zip(table, TOOLS, strict=True):
        assert dict(re.findall(r"`(\S+) = (\S+)`", needs)) == tool.settings, tool.name
        assert ("a check on every instance" in needs) == tool.needs_checks, tool.name


def test_registration_table_has_the_tested_versions():
    ansible = versions("tests/system/tools/requirements.txt", r"ansible==(\S+)")
    nomad = versions("tests/system/nomad/test_page.py", r'params=\["(\S+)", "(\S+)"\]')
    clients = re.findall(r"([\w-]*consul2?)==([\d.]+)", (ROOT / ".ci/clients/http").read_text())

    assert {name: how for name, how, *_ in rows("Tools that register")} == {
        "Vault": f"run {VAULT_VERSION}",
        "[Nomad](nomad.md)": f"run {nomad}",
        "Ansible, `consul_agent_service`": f"run {ansible}",
        "Ansible, `consul_agent_check`": f"run {ansible}",
        "registrator": f"modelled on {registrator.VERSION}",
        **{name: f"run {version}" for name, version in clients},
    }
