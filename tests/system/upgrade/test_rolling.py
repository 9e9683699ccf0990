"""Five agents of the newest release are replaced by this version and back, on the same data directories.

The event streams of the other agents must show no instance disappear, no member fail, and no removed instance return.
"""

import time

from .rolling import AGENTS, Cluster

# Agents compare and repair their catalogs more often than this.
QUIET_S = 3.0


def test_upgrade_and_downgrade_lose_no_instance_or_member(sandbox, shoal, old):
    cluster = Cluster(sandbox, old)
    cluster.begin()
    for program in shoal, old:
        for number, agent in enumerate(cluster.agents, 1):
            cluster.replace(agent, program)
            if number == AGENTS // 2:
                cluster.change_key()
        cluster.wait_for_version(program)
        time.sleep(QUIET_S)
        cluster.settle()
    cluster.leave(cluster.agents[0])
