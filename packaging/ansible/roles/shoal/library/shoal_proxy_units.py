#!/usr/bin/python
"""Runs each of the `proxies` as the unit shoal-proxy@NAME, and the proxy of `names` as the unit shoal-proxy.

It removes the others that the role has set up, and returns the `name_domains` that a resolver must forward to the
`name_server`. Upgrades are not its concern, because the package reloads the running proxies.

A restart resets connections, so a proxy is restarted only if it runs with other options than the inventory's. Those are
read from its process and not from its file, which an interrupted run may already have replaced. If a proxy does not
start, the host gets its previous proxies back.

Both arguments are JSON in base64, so that Ansible converts none of their strings.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import re
import shlex
from pathlib import Path
from typing import Any, NamedTuple

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]

DIRECTORY = Path("/etc/default")
PREFIX = "shoal-proxy-"
HEADER = "# The Ansible role shoal writes and removes this file.\n"
UNIT_DIRECTORY = Path("/usr/lib/systemd/system")
# Stands for the proxy of names. No entry of `proxies` can have this name.
NAMES = "--names"
NAMES_SCRIPT = Path("/usr/libexec/shoal/names")
DEFAULT_RANGE = "244.0.0.0/6"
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


class NamesPlan(NamedTuple):
    """The state of the proxy of names, and what a resolver must forward to it."""

    state: UnitState
    domains: list[str]
    server: str | None


def flag_value(arguments: list[str], flag: str) -> str | None:
    """The value of `FLAG VALUE` or `FLAG=VALUE`."""
    words = [part for argument in arguments for part in argument.split("=", 1)]
    return words[words.index(flag) + 1] if flag in words[:-1] else None


def plan_names(names: dict[str, Any]) -> NamesPlan:
    """Raises a ValueError for invalid variables. The proxy itself validates the flags that do not affect a resolver."""
    if not names.get("on"):
        return NamesPlan(ABSENT, [], None)
    given, clusters, domain = names["options"], names["clusters"], names["domain"]
    if not isinstance(given, (str, list)):
        raise ValueError(f"shoal_names_options is {given!r}: expected a list or a string")
    entries = [given] if isinstance(given, str) else given
    arguments = [word("an option", part) for entry in entries for part in shlex.split(str(entry))]
    if not isinstance(clusters, list) or not all(re.fullmatch("[A-Za-z0-9_-]+", str(name)) for name in clusters):
        raise ValueError(f"shoal_names_clusters is {clusters!r}: expected a list of cluster names")
    if flag_value(arguments, "--domain") is None and domain != "consul":
        arguments.append(f"--domain={domain}")
    domain = flag_value(arguments, "--domain") or domain
    network = ipaddress.IPv4Network(flag_value(arguments, "--range") or DEFAULT_RANGE)
    server = str(network.network_address + 2)
    domains = [f"virtual.{domain}", *(f"virtual.{cluster}.{domain}" for cluster in ["any", *clusters])]
    options = " ".join(map(quote, arguments))
    routes = " ".join(f"~{name}" for name in domains)
    file = f"{HEADER}OPTIONS={quote(options)}\nDOMAINS={quote(routes)}\nNAME_SERVER={server}\n"
    return NamesPlan(UnitState(file, is_enabled=True, options=options), domains, server)


def decode(argument: str | None) -> Any:
    """One of the module's arguments."""
    return json.loads(base64.b64decode(argument)) if argument else {}


def wanted_states(module: Any) -> dict[str, UnitState]:
    """Validates the inventory's proxies."""
    proxies = decode(module.params["proxies"])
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
    return "shoal-proxy.service" if name == NAMES else f"shoal-proxy@{name}.service"


def file_of(name: str) -> Path:
    """A proxy's environment file."""
    return DIRECTORY / ("shoal-proxy" if name == NAMES else f"{PREFIX}{name}")


def managed_names() -> list[str]:
    """The proxies whose files the role has written. An editor's backup is no proxy's file."""
    names = [NAMES, *(path.name[len(PREFIX) :] for path in DIRECTORY.glob(f"{PREFIX}*[!~]"))]
    files = {name: file_of(name) for name in names if file_of(name).is_file()}
    return [name for name, path in files.items() if path.read_text("utf-8", "replace").startswith(HEADER)]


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
    if NAMES in unwanted and NAMES_SCRIPT.exists():
        shoal.output(module, NAMES_SCRIPT, "remove")
    # Only the file has changed, and a reload passes its domains to systemd-resolved.
    if NAMES in states and NAMES not in outdated + unwanted:
        shoal.output(module, "systemctl", "reload", unit_of(NAMES))
    # Enabling reloads systemd, which must not prolong the time without a proxy.
    enabled = [unit_of(name) for name, state in states.items() if state.is_enabled]
    if enabled:
        shoal.output(module, "systemctl", "enable", *enabled)
    return failed


def main() -> None:
    """Runs the module."""
    module = basic.AnsibleModule({"proxies": {}, "names": {}}, supports_check_mode=True)
    wanted = {**dict.fromkeys(managed_names(), ABSENT), **wanted_states(module)}
    try:
        names = plan_names(decode(module.params["names"]))
    except ValueError as error:
        module.fail_json(msg=f"shoal_names: {error}")
    if names.state != ABSENT:
        wanted[NAMES] = names.state
    before = {name: current_state(module, name) for name in wanted}
    changes = {name: state for name, state in wanted.items() if state != before[name]}
    if not module.check_mode:
        for name, state in changes.items():
            variable, unit = ("shoal_names", unit_of(NAMES)) if name == NAMES else ("shoal_proxies", unit_of(""))
            if state != ABSENT and not (UNIT_DIRECTORY / unit).exists():
                module.fail_json(msg=f"{variable}: expected a newer shoal_package, which has {unit}")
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
    module.exit_json(
        changed=bool(changes), proxies=sorted(changes), diff=diff, name_domains=names.domains, name_server=names.server
    )


if __name__ == "__main__":
    main()
