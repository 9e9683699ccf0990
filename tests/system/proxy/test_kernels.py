"""Kernels that lack what the proxy usually relies on."""

import json
from pathlib import Path

import pytest

from system.harness import programs

pytestmark = pytest.mark.release

# A kernel without tcp_diag opens the netlink socket, and fails each query with ENOENT. So does this kernel, if the
# query names a protocol that is reserved for experiments.
WITHOUT_TCP_DIAG = """
#define _GNU_SOURCE
#include <linux/netlink.h>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <string.h>
#include <sys/socket.h>

ssize_t send(int socket, const void *bytes, size_t length, int flags) {
    struct { struct nlmsghdr header; struct inet_diag_req_v2 request; } query;
    int family = 0;
    getsockopt(socket, SOL_SOCKET, SO_DOMAIN, &family, &(socklen_t){sizeof family});
    if (family != AF_NETLINK || length != sizeof query) return sendto(socket, bytes, length, flags, NULL, 0);
    memcpy(&query, bytes, length);
    if (query.header.nlmsg_type == SOCK_DIAG_BY_FAMILY) query.request.sdiag_protocol = 253;
    return sendto(socket, &query, length, flags, NULL, 0);
}
"""


def test_gvisor_gets_the_right_bytes_and_a_reset_stays_a_reset(sandbox):
    programs.debian("runsc")
    gvisor = ["runsc", f"--root={sandbox.home}/runsc", "--network=none", "--ignore-cgroups", "do"]
    script = Path(__file__).with_name("in_gvisor.py").read_text()

    output = sandbox.run(*gvisor, "/usr/bin/python3", "-c", script, sandbox.home, timeout_s=180)

    expected = {
        "transfer by the caller": "intact",
        "transfer by the server": "intact",
        "finish by the caller": "clean end",
        "finish by the server": "clean end",
        "abort by the caller": "reset",
        "abort by the server": "reset",
    }
    assert json.loads(output) == {"direct": expected, "proxied": expected}


def test_proxy_says_at_its_start_that_the_kernel_lacks_tcp_diag_and_forwards(sandbox, cluster):
    programs.debian("cc:gcc")
    library = sandbox.bin / "without-tcp-diag.so"
    sandbox.run("cc", "-shared", "-fPIC", "-o", library, "-xc", "-", stdin=WITHOUT_TCP_DIAG)
    service = cluster.service("only", cluster.a)
    usual = service.proxy()

    cluster.app.host.environment["LD_PRELOAD"] = str(library)
    proxy = service.proxy()

    proxy.process.wait_until("the proxy warns", lambda: "tcp_diag" in proxy.log())
    assert proxy.ask() == usual.ask() == "a"
    assert "tcp_diag" not in usual.log()
