"""A stop or a restart of the proxy of names does no more harm than one of `--listen`."""

import signal
import socket
from concurrent.futures import ThreadPoolExecutor

from system.harness import PATIENCE_S, hold, poll, poll_equal

from .hosts import call


def test_next_proxy_waits_while_the_connections_of_a_stopping_one_finish(app, names):
    app.add("web")
    connection = names.entrance("web").connect()
    connection.ask()
    stopping = names.process

    stopping.send_signal(signal.SIGTERM)

    with ThreadPoolExecutor() as pool:
        started = pool.submit(names.start)
        hold("the connection works, and the name resolves", lambda: connection.ask() and names.address_of("web"), 1)
        connection.close()
        started.result()
    assert (stopping.wait(PATIENCE_S), names.call("web")) == (0, "web")


def test_response_that_is_still_in_the_kernel_survives_a_restart(app, names):
    app.add("web")
    line = b"x" * 500_000 + b"\n"
    target = (names.address_of("web"), 80)
    with app.host.inside(), socket.create_connection(target, PATIENCE_S) as caller:
        caller.sendall(line)
        caller.shutdown(socket.SHUT_WR)
        poll("the server has closed", lambda: app.host.run("ss", "-Htn", "state", "time-wait", "dport = 7001"))

        names.process.send_signal(signal.SIGTERM)

        with ThreadPoolExecutor() as pool:
            started = pool.submit(names.start)
            hold("the next proxy waits", lambda: not started.done(), 1)
            assert caller.makefile("rb").read() == b"web " + line


def test_name_in_use_has_instances_after_a_restart_even_if_the_agent_then_fails(app, names):
    app.add("web")
    assert names.call("web") == "web"
    poll("the table has the service", lambda: "dns web" in names.table.read_text())
    names.process.stop()
    names.start()

    app.agent.kill()

    assert names.call("web") == "web"


def test_port_that_works_stays_open_while_the_default_port_is_down(app, names):
    admin = app.server("admin")
    ports = [{"Name": "http", "Port": 8001, "Default": True}, {"Name": "admin", "Port": admin.port}]
    app.register("web", "web", Ports=ports)
    address = names.address_of("web")
    poll_equal("the other port", lambda: call(app.host, address, admin.port), "admin")

    assert call(app.host, address, 8001) == "ECONNRESET"

    assert call(app.host, address, admin.port) == "admin"
