"""New connections do not stall open ones.

The measure is the proxy's CPU time while one byte waits in it, because other processes cannot lengthen that.
"""

import os
import select
import socket
import time
from contextlib import ExitStack
from pathlib import Path

from system.harness import concurrently, faults

# Linux tries the even ports first, so each `connect` then searches all of them.
EVEN_PORTS = 14_000
CALLERS = 400
STALL_MAX_S = 0.05


def cpu_time_s(process):
    # The clock ID that clock_getcpuclockid(3) returns.
    return time.clock_gettime(~process.pid << 3 | 2)


def leave_in_time_wait(host, listener, count):
    with host.inside():
        for _ in range(count):
            socket.create_connection(listener.getsockname()).close()
            listener.accept()[0].close()


def test_burst_of_callers_stalls_no_open_connection_while_half_of_the_ports_are_in_time_wait(cluster):
    app, a, _ = cluster.nodes
    service = cluster.service("web")
    with a.host.inside():
        listener = socket.create_server((a.address, service.port), backlog=CALLERS)
    service.register(a)
    proxy = service.proxy()
    app.tune("ipv4/ip_local_port_range", f"32768 {32768 + 2 * EVEN_PORTS - 1}")
    kept = proxy.connect()
    servers_end, _ = listener.accept()
    leave_in_time_wait(app.host, listener, EVEN_PORTS)
    assert len(app.host.run("ss", "-Htn", "state", "time-wait").splitlines()) > 0.9 * EVEN_PORTS

    def longest_stall_s():
        # On the proxy's CPU, and with a higher priority, this thread reads the clock as soon as the byte is through.
        cpu = {min(os.sched_getaffinity(0))}
        os.sched_setaffinity(0, cpu)
        for thread in Path(f"/proc/{proxy.process.pid}/task").iterdir():
            os.sched_setaffinity(int(thread.name), cpu)
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        longest_s = 0
        accepted = 0
        with ExitStack() as callers:
            with faults.frozen(proxy.process):
                for _ in range(CALLERS):
                    callers.callback(proxy.connect().close)
            deadline = time.monotonic() + 60
            while accepted < CALLERS:
                assert time.monotonic() < deadline, f"only {accepted} of {CALLERS} callers have reached the server"
                before_s = cpu_time_s(proxy.process)
                kept.socket.sendall(b"x")
                assert servers_end.recv(1) == b"x"
                longest_s = max(longest_s, cpu_time_s(proxy.process) - before_s)
                while select.select([listener], [], [], 0)[0]:
                    listener.accept()[0].close()
                    accepted += 1
                time.sleep(0.001)
        return longest_s

    # In a thread of its own, whose priority ends with it.
    (stall_s,) = concurrently([longest_stall_s])

    print(f"the longest stall: {stall_s * 1000:.0f} ms of CPU time")
    assert stall_s < STALL_MAX_S
