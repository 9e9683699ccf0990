#!/usr/bin/python
"""Takes one step towards locking out the member `node` (docs/operations/transitions.md#a-key-has-leaked).

inspected  Changes nothing, and needs no key. Returns the `address` of `node`, and whether this host `is_evicted`.
planned    Changes nothing. Returns whether the agent `has_key`, and the `deadline` of an earlier run with this `key`.
migrated   The agent uses `key`, and accepts the leaked key only until `deadline`, in seconds since 1970.
finished   The deadline has passed, `node` has left, and the leaked key is deleted. Returns `failed_members`.
"""

from __future__ import annotations

import json
import time
from typing import Any

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]

# Agents stop sending with the leaked key this long before the deadline.
CUT_OFF_S = 30
LEAKED_KEY_FILE = shoal.CONFIG_DIR / "ansible-leaked.key"
MIGRATION_FILE = shoal.CONFIG_DIR / "ansible-eviction.toml"
# The deadline by key ID. It outlives the migration, so that a later run can tell a new key from the leaked one.
DEADLINES_FILE = shoal.CACHE / "evictions.json"


def deadlines() -> dict[str, int]:
    """The evictions in which this host has taken part."""
    return dict(json.loads(DEADLINES_FILE.read_text())) if DEADLINES_FILE.exists() else {}


def find_member(module: Any, agent: Any) -> dict[str, Any] | None:
    """The member to evict, as this agent knows it."""
    name = module.params["node"].lower()
    return next((member for member in agent.query("members") if member["name"].lower() == name), None)


def inspect(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `inspected`."""
    if not shoal.KEY_FILE.exists():
        module.fail_json(msg=f"{shoal.KEY_FILE} is missing: exclude new hosts with --limit, and add them afterwards")
    status = agent.status()
    if status is None:
        return {"address": None}
    member = find_member(module, agent)
    return {
        "address": member and member["address"].rpartition(":")[0].strip("[]"),
        "is_evicted": status["node"].lower() == module.params["node"].lower(),
    }


def plan(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `planned`."""
    new, status = shoal.key_id(module), agent.status()
    deadline = deadlines().get(new)
    lines = [line.strip() for line in shoal.KEY_FILE.read_text().splitlines()]
    known = [shoal.key_id(module, line) for line in lines if line and not line.startswith("#")]
    if status is not None and deadline is None:
        if known[:1] != [status["key"]]:
            module.fail_json(msg=f"the agent uses key {status['key']}: expected that key first in {shoal.KEY_FILE}")
        known += [entry["id"] for entry in agent.query("keyring", "list")]
    return {"has_key": new in known, "deadline": deadline, "now": int(time.time())}


def migrate(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `migrated`. In this order, a second run can continue after any step."""
    new, deadline, status = shoal.key_id(module), module.params["deadline"], agent.status()
    if status is not None and status["key"] == new:
        return {"changed": False}
    if module.check_mode:
        return {"changed": True}
    key = f"{module.params['key'].strip()}\n".encode()
    if shoal.KEY_FILE.read_bytes() != key:
        shoal.make_directory(shoal.CACHE)
        DEADLINES_FILE.write_text(json.dumps({**deadlines(), new: deadline}))
        shoal.replace_file(LEAKED_KEY_FILE, shoal.KEY_FILE.read_bytes())
        until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(deadline))
        shoal.replace_file(MIGRATION_FILE, f'former_key_file = "{LEAKED_KEY_FILE}"\nformer_until = {until}\n'.encode())
        shoal.replace_file(shoal.KEY_FILE, key)
    # A reload would send the new key to the evicted host.
    agent.restart()
    # Once the other hosts are cut off, this agent cannot be ready before they have the new key too.
    shoal.last_obstacle(module, lambda: agent.unreadiness() if time.time() < deadline - CUT_OFF_S else None)
    return {"changed": True}


def finish(module: Any, agent: Any) -> dict[str, Any]:
    """Implements the state `finished`."""
    if module.check_mode:
        return {"changed": True, "failed_members": []}
    time.sleep(max(0, module.params["deadline"] + 1 - time.time()))
    shoal.wait(module, agent.unreadiness)

    def obstacle() -> str | None:
        member = find_member(module, agent)
        return f"{member['name']} is still {member['status']}" if member and member["status"] != "left" else None

    is_member = obstacle() is not None
    if is_member:
        # A member that is not marked as failed yet leaves only once it is.
        agent.run("force-leave", module.params["node"])
        shoal.wait(module, obstacle)
    files = [path for path in (MIGRATION_FILE, LEAKED_KEY_FILE) if path.exists()]
    for path in files:
        path.unlink()
    failed = [member["name"] for member in agent.query("members") if member["status"] == "failed"]
    return {"changed": is_member or bool(files), "failed_members": failed}


def main() -> None:
    """Runs the module."""
    states = {"inspected": inspect, "planned": plan, "migrated": migrate, "finished": finish}
    arguments = {
        "state": {"choices": list(states), "required": True},
        "node": {},
        "key": {"no_log": True},
        "deadline": {"type": "int"},
        "timeout": {"type": "int", "default": 60},
    }
    module = basic.AnsibleModule(arguments, supports_check_mode=True)
    module.exit_json(**states[module.params["state"]](module, shoal.LocalAgent(module)))


if __name__ == "__main__":
    main()
