"""A Spring application's registration, with the properties from the manual."""

import re

import pytest

from system.harness import Page

from .cluster import lone_agent
from .spring import Spring4, Spring5

pytestmark = pytest.mark.release
SECTION = Page.read("docs/consul/compatibility.md").section("Spring Boot and Java", level=3).text
PROPERTIES = dict(re.findall(r"^\| `(\S+)` \| `(\w+)` \|", SECTION, re.MULTILINE))
both_versions = pytest.mark.parametrize("kind", [Spring4, Spring5])


def application_with_token(sandbox, kind, *, token_in_query):
    file = sandbox.home / "api.token"
    sandbox.run("shoal", "keygen", file)
    config = sandbox.home / "shoal.toml"
    config.write_text("http_token_in_query = true" if token_in_query else "")
    lone_agent(sandbox, f"--http-token-file={file}", f"--config={config}")
    application = kind(sandbox)
    application.settings = PROPERTIES | {"discovery.acl-token": file.read_text().strip()}
    return application


def start(application):
    assert application.register("127.0.0.1", 9001) == 200
    assert application.refresh() == set()
    assert application.heartbeat() == 200
    assert application.refresh() == {"127.0.0.1:9001"}


@both_versions
def test_application_gets_traffic_until_it_is_out_of_service(sandbox, kind):
    lone_agent(sandbox)
    application = kind(sandbox)
    start(application)
    assert application.is_out_of_service() is False

    assert application.set_out_of_service() == 200

    assert application.is_out_of_service()
    assert application.refresh() == set()


@both_versions
def test_application_with_a_token_gets_traffic_until_it_stops(sandbox, kind):
    application = application_with_token(sandbox, kind, token_in_query=kind.token_in_query)
    start(application)

    assert application.deregister() == 200

    assert application.refresh() == set()


def test_version_4_is_denied_unless_the_agent_accepts_query_tokens(sandbox):
    application = application_with_token(sandbox, Spring4, token_in_query=False)

    assert application.register("127.0.0.1", 9001) == 403


@both_versions
def test_default_health_indicator_stops_traffic_if_tokens_are_required(sandbox, kind):
    application = application_with_token(sandbox, kind, token_in_query=kind.token_in_query)
    start(application)

    del application.settings["health-indicator.include-services-query"]
    application.heartbeat()

    assert application.refresh() == set()


@pytest.mark.parametrize(("kind", "status"), [(Spring4, 403), (Spring5, 200)])
def test_status_requests_without_the_token_are_denied(sandbox, kind, status):
    application = application_with_token(sandbox, kind, token_in_query=kind.token_in_query)
    start(application)

    assert application.set_out_of_service() == status
    assert application.is_out_of_service() is None
