"""Agents that start at once form one cluster, and then every host is replaced twice under load.

The cases of a class judge the same replacement. `--set hosts=N` and `--set rest_s=N` change its size. The agents must
run the script rarely, because cloud APIs have rate limits.
"""

import math
import time
from types import SimpleNamespace

import pytest

from system.harness import Sandbox

from .cloud import Cloud
from .group import form_cluster, replace_twice, wait_for_instances, wait_for_members
from .load import Load

# The runs of a host's start are those until it has joined, and those in this period.
START_PERIOD_S = 10.0
RUNS_PER_START_MAX = 3
RUNS_PER_MINUTE_MIN, RUNS_PER_MINUTE_MAX = 0.5, 2.0


@pytest.fixture(scope="class")
def replaced(request, shoal, setting):
    hosts = setting("hosts", request.cls.hosts)
    assert hosts >= 2
    with Sandbox(shoal) as sandbox:
        cloud = Cloud(sandbox)
        fleet = cloud.create(hosts)
        pending = cloud.create(math.ceil(hosts / 10))
        form_cluster(fleet)
        load = Load(cloud, fleet)
        try:
            fleet = replace_twice(cloud, fleet, pending, load)
        finally:
            calls = load.stop()
        yield SimpleNamespace(cloud=cloud, fleet=fleet, calls=calls)


def wait_out_start_periods(cloud):
    """Returns the time at which each host's period ended."""
    ends = {it.name: max(it.joined_at, it.started_at + START_PERIOD_S) for it in cloud.by_address.values()}
    time.sleep(max(0, max(ends.values()) - time.time()))
    return ends


class TestSmallGroup:
    hosts = 12

    def test_no_lookup_fails_not_even_the_first_of_a_new_host(self, replaced):
        failed = [str(call) for call in replaced.calls if call.error and not call.target]
        print(f"{len(replaced.calls)} lookups, of which {len(failed)} failed")
        assert failed == []

    def test_connections_fail_only_to_hosts_that_vanish(self, replaced):
        failed = [call for call in replaced.calls if call.error and call.target]
        assert [str(call) for call in failed if not call.target.vanished_at] == []
        latest_s = max((call.at - call.target.vanished_at for call in failed), default=0)
        print(f"{len(failed)} failed connections, the latest {latest_s:.1f} s after its host vanished")

    def test_starting_host_runs_the_script_only_a_few_times(self, replaced):
        cloud = replaced.cloud
        ends = wait_out_start_periods(cloud)
        runs = cloud.script_runs()
        counts = {name: sum(host == name and at <= end for at, host in runs) for name, end in ends.items()}
        at_start = sum(counts.values())
        print(
            f"script runs: {at_start} for {len(counts)} starts, at most {max(counts.values())} for one;"
            f" {len(runs) - at_start} by hosts that had been up for longer"
        )
        assert {name: count for name, count in counts.items() if not 1 <= count <= RUNS_PER_START_MAX} == {}

    def test_agents_end_up_with_exactly_the_current_hosts_and_instances(self, replaced):
        wait_for_members(replaced.fleet)
        wait_for_instances(replaced.fleet)


@pytest.mark.release
@pytest.mark.shipped
class TestLargeGroup(TestSmallGroup):
    hosts = 100

    def test_idle_cluster_runs_the_script_about_once_a_minute(self, replaced, setting):
        cloud = replaced.cloud
        rest_s = setting("rest_s", 240)
        wait_out_start_periods(cloud)
        before = len(cloud.script_runs())
        time.sleep(rest_s)
        hosts = [host for _, host in cloud.script_runs()[before:]]
        rate = len(hosts) * 60 / rest_s
        print(f"script runs at rest: {len(hosts)} on {len(set(hosts))} hosts in {rest_s} s, {rate:.2f} a minute")
        assert RUNS_PER_MINUTE_MIN <= rate <= RUNS_PER_MINUTE_MAX
        wait_for_members(replaced.fleet)
        wait_for_instances(replaced.fleet)
