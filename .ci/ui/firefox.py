"""Runs the stories of on_call.py in a headless Firefox, which is driven over its Marionette protocol.

Usage: python3 .ci/ui/firefox.py target/debug/shoal [DIR for screenshots]
"""

from __future__ import annotations

import base64
import contextlib
import json
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

from agents import Cluster, free_port, poll
from browser import Page
from on_call import OnCall

PATIENCE_S = 60
# Marionette itself turns off updates, telemetry and most other background requests.
PREFERENCES = {
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "network.dns.disabled": True,
}
RECORD_ERRORS = """(() => {
    window.uncaught = [];
    addEventListener('error', (event) => window.uncaught.push(event.message));
    addEventListener('unhandledrejection', (event) => window.uncaught.push(String(event.reason)));
})()"""


class Firefox:
    """One Firefox with one tab, and a profile in a directory that the caller removes."""

    def __init__(self, profile: Path, stack: contextlib.ExitStack) -> None:
        port = free_port()
        preferences = {**PREFERENCES, "marionette.port": port}
        lines = [f"user_pref({json.dumps(name)}, {json.dumps(value)});\n" for name, value in preferences.items()]
        (profile / "user.js").write_text("".join(lines))
        command = ["firefox-esr", "--headless", "--marionette", "--no-remote", "--profile", str(profile)]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        stack.callback(process.kill)
        connection = poll("Firefox", lambda: socket.create_connection(("127.0.0.1", port), PATIENCE_S), PATIENCE_S)
        self.stream = stack.enter_context(stack.enter_context(connection).makefile("rwb"))
        self._receive()
        self.call("WebDriver:NewSession")

    def _receive(self) -> Any:
        """A message is its length in decimal, a colon, and JSON."""
        length = b""
        while (digit := self.stream.read(1)) != b":":
            if not digit:
                raise ConnectionError("Firefox closed the connection")
            length += digit
        return json.loads(self.stream.read(int(length)))

    def call(self, command: str, **parameters: object) -> Any:
        """Sends a command, and returns its result."""
        message = json.dumps([0, 0, command, parameters]).encode()
        self.stream.write(b"%d:%s" % (len(message), message))
        self.stream.flush()
        _, _, error, result = self._receive()
        if error:
            raise AssertionError(f"{command} {parameters}: {error['message']}")
        return result

    def page(self, url: str) -> FirefoxPage:
        """Shows this URL in the tab."""
        return FirefoxPage(self, url)


class FirefoxPage:
    """The part of `Page` that on_call.py uses."""

    wait = Page.wait

    def __init__(self, firefox: Firefox, url: str) -> None:
        self.firefox = firefox
        self.size(1280, 800)
        self.go(url)

    @property
    def errors(self) -> Any:
        """The uncaught exceptions since the last `go`."""
        return self.eval("window.uncaught ?? []")

    def go(self, url: str) -> None:
        """Navigates to this URL."""
        self.firefox.call("WebDriver:Navigate", url=url)
        self.eval(RECORD_ERRORS)

    def eval(self, expression: str) -> Any:
        """The value of a JavaScript expression in the page."""
        return self.firefox.call("WebDriver:ExecuteScript", script=f"return ({expression});", args=[])["value"]

    def size(self, width: int, height: int) -> None:
        """Resizes the window, which has no side borders."""
        self.firefox.call("WebDriver:SetWindowRect", width=width, height=height)

    def screenshot(self, path: str) -> None:
        """Saves a PNG of the viewport."""
        Path(path).write_bytes(base64.b64decode(self.firefox.call("WebDriver:TakeScreenshot", full=False)["value"]))

    def close(self) -> None:
        """Leaves the page."""
        self.go("about:blank")


def main() -> None:
    """Runs all stories."""
    pictures = sys.argv[2] if len(sys.argv) > 2 else None
    if pictures:
        Path(pictures).mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(sys.argv[1])))
        profile = Path(cluster.dir, "firefox")
        profile.mkdir()
        for story in OnCall(cluster, Firefox(profile, stack), pictures).stories():
            story()
            print(story.__name__.replace("_", " "), flush=True)


if __name__ == "__main__":
    main()
