#!/usr/bin/python
"""Controls the host's agent. `state` is one of:

inspected  Fails if the host cannot take `key` or `resolver`. Returns whether the agent is `in_service`, whether it has
           changes `pending`, and the running `resolver`. Also fails if one of the `variables` looks like a
           misspelling of one of the `defaults`. Changes nothing, but keeps `package` for a rollback if it is installed.
current    Makes the agent run the installed binary and the files on disk, by a reload if that suffices.
ready      Waits up to `timeout` seconds until the agent has the catalog and no member is restarting.
"""

from __future__ import annotations

import difflib
import os
from pathlib import Path
from typing import Any

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]

RESOLVERS = ["systemd-resolved", "dnsmasq", "unbound"]


def running_resolver(module: Any) -> str | None:
    """The unit of the resolver to configure."""
    wanted = module.params["resolver"]
    if wanted == "none":
        return None
    candidates = RESOLVERS if wanted == "auto" else [wanted]
    running = [unit for unit in candidates if shoal.unit_is(module, "active", unit)]
    if not running:
        module.fail_json(
            msg=f"expected {' or '.join(candidates)} to be running: start one, or set shoal_resolver to none"
        )
    return running[0]


def refuse_misspelt_variables(module: Any) -> None:
    """A misspelt shoal_services would leave the empty default in place, and so remove every service."""
    defaults = module.params["defaults"]
    for name in sorted(set(module.params["variables"]) - set(defaults)):
        if name.startswith(("shoal_settings_", "shoal_services_", "shoal_service_keys_", "shoal_proxies_")):
            continue
        for meant in difflib.get_close_matches(name, defaults, n=1, cutoff=0.9):
            module.fail_json(msg=f"the role has no variable {name}: did you mean {meant}?")


def keep_installed_package(module: Any) -> None:
    """A hard link survives the replacement of the file in the cache."""
    cached = Path(module.params["package"])
    previous = shoal.previous_package(cached)
    if module.check_mode or not cached.exists() or not shoal.PackageFile(module, str(cached)).is_installed:
        return
    if previous.exists():
        previous.unlink()
    os.link(cached, previous)


def inspect(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `inspected`."""
    refuse_misspelt_variables(module)
    key = shoal.key_id(module)
    found = {"resolver": running_resolver(module), "in_service": False, "pending": True, "changed": True}
    status = agent.status()
    if status is None:
        return found
    if status["key"] is None:
        if status["members"] > 1:
            module.fail_json(
                msg="the cluster is not encrypted: turn encryption on first (docs/operations/transitions.md)"
            )
        return found
    if agent.run("status", "--ready", check=False)[0] != 0:
        return found
    if key not in [entry["id"] for entry in agent.query("keyring", "list")]:
        module.fail_json(
            msg=f"shoal_key has ID {key}, but the agent uses {status['key']}: set shoal_key to the cluster's key, or "
            "run rotate-key.yml. If this host has missed a rotation, stop its agent and run site.yml again"
        )
    keep_installed_package(module)
    forecast = agent.forecast()
    is_stale = bool(forecast.get("needs_reload") or forecast.get("needs_restart")) or shoal.PENDING.exists()
    pending = is_stale or agent.is_outdated() or not shoal.unit_is(module, "enabled", "shoal")
    return {**found, "in_service": True, "pending": pending, "changed": pending}


def try_reload(module: Any, agent: Any) -> bool:
    """Returns whether a reload has applied all changes."""
    if agent.status() is None or agent.is_outdated():
        return False
    forecast = agent.forecast()
    reason = shoal.refusal(module, forecast)
    if reason:
        module.fail_json(msg=reason)
    if forecast.get("needs_restart"):
        return False
    # An agent without a forecast reports this only after a reload.
    return "need a restart" not in agent.run("reload")[2]


def make_current(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `current`."""
    if module.check_mode:
        return {"changed": True}
    if not shoal.unit_is(module, "enabled", "shoal"):
        shoal.output(module, "systemctl", "enable", "shoal")
    reloaded = try_reload(module, agent)
    if not reloaded:
        agent.restart()
    if shoal.PENDING.exists():
        shoal.PENDING.unlink()
    return {"changed": True, "msg": "reloaded" if reloaded else "restarted"}


def wait_until_ready(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `ready`."""

    def obstacle() -> str | None:
        unreadiness: str | None = agent.unreadiness()
        if unreadiness:
            return unreadiness
        restarting = [member["name"] for member in agent.query("members") if member["restarting"]]
        return f"these members are still restarting: {', '.join(restarting)}" if restarting else None

    if not shoal.BINARY.exists():
        module.fail_json(msg="Shoal is not installed: run site.yml first")
    shoal.wait(module, obstacle)
    if shoal.BACKUP.exists() and not shoal.PENDING.exists() and not module.check_mode:
        shoal.BACKUP.unlink()
    status = agent.query("status")
    return {"cluster": status["cluster"], "version": status["version"]}


def main() -> None:
    """Runs the module."""
    states = {"inspected": inspect, "current": make_current, "ready": wait_until_ready}
    arguments = {
        "state": {"choices": list(states), "required": True},
        "key": {"no_log": True},
        "variables": {"type": "list", "elements": "str", "default": []},
        "defaults": {"type": "list", "elements": "str", "default": []},
        "resolver": {"default": "none"},
        "package": {"type": "path"},
        "allow_cluster_move": {"type": "bool", "default": False},
        "timeout": {"type": "int", "default": 60},
    }
    module = basic.AnsibleModule(arguments, supports_check_mode=True)
    module.exit_json(**states[module.params["state"]](module, shoal.LocalAgent(module)))


if __name__ == "__main__":
    main()
