"""A stand-in for systemd's end of sd_notify(3)."""

import os
import socket
import struct
from dataclasses import dataclass
from pathlib import Path

from system.harness import Sandbox

SYSTEMD_SOCKET = "/run/systemd/notify"
UCRED = struct.Struct("iII")


@dataclass(frozen=True)
class Notification:
    """One line of a message, with the sender's process ID and the targets of the message's descriptors."""

    line: str
    sender: int
    files: tuple[str, ...]


class Manager:
    """Owns a notification socket that every user can write to. An `address` that starts with `@` is abstract."""

    def __init__(self, sandbox: Sandbox, address: str = SYSTEMD_SOCKET) -> None:
        self.environment = {"NOTIFY_SOCKET": address}
        self._received: list[Notification] = []
        # systemd's value. With the kernel's default of 10, a server would block between two calls of `received`.
        Path("/proc/sys/net/unix/max_dgram_qlen").write_text("512")
        self._socket = sandbox.cleanup.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self._socket.setblocking(False)
        if address.startswith("@"):
            self._socket.bind(f"\0{address[1:]}")
        else:
            Path(address).parent.mkdir(exist_ok=True)
            self._socket.bind(address)
            Path(address).chmod(0o777)

    def received(self) -> list[Notification]:
        """Everything that has arrived since the last `reset`, from any sender."""
        while True:
            try:
                text, control, _, _ = self._socket.recvmsg(8192, 4096)
            except BlockingIOError:
                return self._received
            data = {kind: value for _, kind, value in control}
            sender, _, _ = UCRED.unpack(data[socket.SCM_CREDENTIALS])
            descriptors = memoryview(data.get(socket.SCM_RIGHTS, b"")).cast("i")
            files = tuple(str(Path(f"/proc/self/fd/{descriptor}").readlink()) for descriptor in descriptors)
            for descriptor in descriptors:
                os.close(descriptor)
            self._received += [Notification(line, sender, files) for line in text.decode().splitlines()]

    def accepted(self, main: int) -> list[str]:
        """The lines that count under the default `NotifyAccess=main`, if `main` is the unit's main process."""
        return [notification.line for notification in self.received() if notification.sender == main]

    def reset(self) -> None:
        """Forgets all notifications."""
        self.received().clear()
