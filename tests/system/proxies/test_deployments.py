"""A deployment under systemd that passes no flags loses no request."""

import time

import pytest

from .deployments import SETTLE_S, DeploymentCluster, Route, WebInstance

# The default drain is a deadline for the renderer and nginx.
pytestmark = [pytest.mark.release, pytest.mark.shipped]


def test_blue_green_deployments_behind_the_nginx_template_fail_no_request(sandbox):
    cluster = DeploymentCluster(sandbox)
    instance = WebInstance.start(cluster.web_hosts[0])
    (load,) = cluster.start_routes([Route.NGINX_TEMPLATE]).values()

    with load:
        for _ in range(2):
            instance = instance.deploy()
            time.sleep(SETTLE_S)

    assert load.results()
    assert load.errors() == []
