#!/usr/bin/python
"""Runs each of the `proxies` as the unit shoal-proxy@NAME, and removes the others that the role has set up.

A restart resets connections, so a proxy is restarted only if it runs with other options than the inventory's. Those are
read from its process and not from its file, which an interrupted run may already have replaced. If a proxy does not
start, the host gets its previous proxies back.

`proxies` is JSON in base64, so that Ansible converts none of its strings.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import re
from pathlib import Path
from typing import Any, NamedTuple

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]

DIRECTORY = Path("/etc/default")
PREFIX = "shoal-proxy-"
HEADER = "# The Ansible role shoal writes and removes this file.\n"
TEMPLATE_UNIT = Path("/usr/lib/systemd/system/shoal-proxy@.service")
KEYS = ("service", "listen", "tags", "port", "patience", "cluster")
SECONDS_PER_UNIT = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
DURATION_PART = r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h)"
PATIENCE_MAX_S = 24 * 3600


class UnitState(NamedTuple):
    """A proxy's file, its unit, and the options of its process. None stands for an absent file or process."""

    file: str | None
    is_enabled: bool
    options: str | None


ABSENT = UnitState(None, is_enabled=False, options=None)


def word(key: str, value: Any) -> str:
    """A setting as one argument. YAML reads a tag such as 15 as a number, but `no` and 1.10 would lose their text."""
    if type(value) not in (str, int) or not str(value).isprintable() or value == "":
        raise ValueError(f"{key} is {value!r}: expected one line of text")
    return str(value)


def listener(value: Any) -> tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, int]:
    """The address and port of `listen`."""
    found = re.fullmatch(r"(?:localhost:|([0-9.]+):|\[(.*:.*)\]:)?([0-9]{4,5})", str(value))
    # The unit has no privileges for a lower port.
    if not found or not 1024 <= int(found[3]) <= 65535:
        raise ValueError(f"listen is {value!r}: expected a port from 1024 to 65535, or an IP address with such a port")
    return ipaddress.ip_address(found[1] or found[2] or "127.0.0.1"), int(found[3])


def is_patience(text: str) -> bool:
    """Whether `--patience` accepts this."""
    seconds = sum(float(number) * SECONDS_PER_UNIT[unit] for number, unit in re.findall(DURATION_PART, text))
    return bool(re.fullmatch(f"(?:{DURATION_PART})+", text)) and seconds <= PATIENCE_MAX_S


def arguments_of(name: str, settings: Any) -> list[str]:
    """The arguments of `shoal proxy`. Raises a ValueError for invalid settings."""
    if not re.fullmatch("[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", name):
        raise ValueError("expected a name of up to 64 letters, digits, dots, dashes and underscores")
    if not isinstance(settings, dict):
        raise ValueError(f"the settings are {settings!r}: expected a mapping, such as {{ listen: 16379 }}")
    for key in sorted(set(settings) - set(KEYS)):
        raise ValueError(f"there is no setting {key}: expected one of {', '.join(KEYS)}")
    listener(settings.get("listen"))
    tags = settings.get("tags", [])
    if not isinstance(tags, list):
        raise ValueError(f"tags is {tags!r}: expected a list")
    flags = {key: word(key, settings[key]) for key in ("listen", "port", "patience", "cluster") if key in settings}
    if flags.get("port", "").isdigit():
        raise ValueError(f"port is {flags['port']}: expected the name of a port. The proxy's own port is `listen`")
    if not is_patience(flags.get("patience", "0s")):
        raise ValueError(f"patience is {flags['patience']!r}: expected a duration of at most 24h, such as 30s")
    return [
        *(f"--{key}={value}" for key, value in flags.items()),
        *sorted({f"--tag={word('a tag', tag)}" for tag in tags}),
        "--",
        word("service", settings.get("service", name)),
    ]


def quote(text: str) -> str:
    """Makes systemd read this text as it is, both in an environment file and when it splits $OPTIONS."""
    if re.fullmatch("[A-Za-z0-9_.:=-]+", text):
        return text
    return '"' + re.sub(r'["\\]', r"\\\g<0>", text) + '"'


def wanted_states(module: Any) -> dict[str, UnitState]:
    """Validates the inventory's proxies."""
    proxies = json.loads(base64.b64decode(module.params["proxies"])) if module.params["proxies"] else {}
    states = {}
    listeners: dict[tuple[object, int], str] = {}
    for name, settings in proxies.items():
        try:
            options = " ".join(map(quote, arguments_of(name, settings)))
        except ValueError as error:
            module.fail_json(msg=f"shoal_proxies: {name}: {error}")
        other = listeners.setdefault(listener(settings["listen"]), name)
        if other != name:
            module.fail_json(msg=f"shoal_proxies: {other} and {name} both listen at {settings['listen']}")
        states[name] = UnitState(f"{HEADER}OPTIONS={quote(options)}\n", is_enabled=True, options=options)
    return states


def unit_of(name: str) -> str:
    """A proxy's unit."""
    return f"shoal-proxy@{name}.service"


def file_of(name: str) -> Path:
    """A proxy's environment file."""
    return DIRECTORY / f"{PREFIX}{name}"


def managed_names() -> list[str]:
    """The proxies whose files the role has written. An editor's backup is no proxy's file."""
    files = [path for path in DIRECTORY.glob(f"{PREFIX}*[!~]") if path.is_file()]
    return [path.name[len(PREFIX) :] for path in files if path.read_text("utf-8", "replace").startswith(HEADER)]


def current_state(module: Any, name: str) -> UnitState:
    """What the host has now."""
    process = module.run_command(["systemctl", "show", "--property=MainPID", unit_of(name)])[1].partition("=")[2]
    try:
        variables = Path(f"/proc/{process.strip() or 0}/environ").read_text("utf-8", "replace").split("\0")
    except (FileNotFoundError, ProcessLookupError):
        variables = []
    options = next((entry.partition("=")[2] for entry in variables if entry.startswith("OPTIONS=")), None)
    file = file_of(name).read_text("utf-8", "replace") if file_of(name).exists() else None
    return UnitState(file, shoal.unit_is(module, "enabled", unit_of(name)), options)


def apply(module: Any, states: dict[str, UnitState]) -> list[str]:
    """Brings these proxies into their states, and returns the names of those that do not start."""
    outdated = [name for name, state in states.items() if current_state(module, name).options != state.options]
    unwanted = [name for name, state in states.items() if state.options is None]
    # All stop before any starts, because one may take over another's port. This fails if the package is gone.
    if outdated or unwanted:
        module.run_command(["systemctl", "stop", *map(unit_of, outdated + unwanted)])
    for name, state in states.items():
        if not state.is_enabled:
            module.run_command(["systemctl", "disable", unit_of(name)])
            module.run_command(["systemctl", "reset-failed", unit_of(name)])
        if state.file is not None:
            draft = DIRECTORY / f".{PREFIX}{name}"
            draft.write_text(state.file, "utf-8")
            draft.chmod(0o644)
            draft.replace(file_of(name))
        elif file_of(name).exists():
            file_of(name).unlink()
    starting = [name for name in outdated if name not in unwanted]
    failed = [name for name in starting if module.run_command(["systemctl", "start", unit_of(name)])[0] != 0]
    # Enabling reloads systemd, which must not prolong the time without a proxy.
    enabled = [unit_of(name) for name, state in states.items() if state.is_enabled]
    if enabled:
        shoal.output(module, "systemctl", "enable", *enabled)
    return failed


def main() -> None:
    """Runs the module."""
    module = basic.AnsibleModule({"proxies": {}}, supports_check_mode=True)
    wanted = {**dict.fromkeys(managed_names(), ABSENT), **wanted_states(module)}
    before = {name: current_state(module, name) for name in wanted}
    changes = {name: state for name, state in wanted.items() if state != before[name]}
    if not module.check_mode:
        if not TEMPLATE_UNIT.exists() and any(state != ABSENT for state in changes.values()):
            module.fail_json(msg=f"shoal_proxies: expected a newer shoal_package, which has {TEMPLATE_UNIT.name}")
        failed = apply(module, changes)
        if failed:
            log = shoal.output(module, "journalctl", f"--unit={unit_of(failed[0])}", "--lines=10", "--output=cat")
            still_failed = apply(module, {name: before[name] for name in changes})
            outcome = f"{still_failed[0]} with its previous settings" if still_failed else None
            module.fail_json(
                msg=f"the proxy {failed[0]} failed to start, "
                + (f"and so did {outcome}" if outcome else "so the previous proxies were restored"),
                log=log.splitlines(),
            )
    rewritten = [name for name, state in changes.items() if state.file != before[name].file]
    diff = [shoal.file_diff(file_of(name), before[name].file, changes[name].file) for name in rewritten]
    module.exit_json(changed=bool(changes), proxies=sorted(changes), diff=diff)


if __name__ == "__main__":
    main()
