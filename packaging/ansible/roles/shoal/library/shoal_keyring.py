#!/usr/bin/python
"""Takes one step of a rotation to `key`, and waits up to `timeout` seconds for all members. `state` is, in order:

primary    All members have the key and encrypt with it.
saved      This host's key file holds only the key.
exclusive  The cluster accepts no other key.

Every step refuses to go on while a failed member lacks the key, because the rotation would lock that member out.
"""

from __future__ import annotations

from typing import Any

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]


class Rotation:
    """A rotation as the local agent sees it. Each step returns whether it changes anything."""

    def __init__(self, module: Any) -> None:
        self.module = module
        self.agent = shoal.LocalAgent(module)
        self.id = shoal.key_id(module)
        self.key = module.params["key"].strip()

    def keyring(self) -> dict[str, Any]:
        """The accepted keys by ID. Fails the module if a failed member lacks the new key."""
        keys = {entry["id"]: entry for entry in self.agent.query("keyring", "list")}
        lacking = keys.get(self.id, {}).get("missing_failed")
        if lacking is None:
            # The key is new.
            lacking = self.agent.query("status")["failed"]
        if lacking:
            self.module.fail_json(
                msg=f"failed members lack key {self.id}: {', '.join(lacking)}. Bring them back, or remove them with "
                "`shoal force-leave NODE`, then run the playbook again"
            )
        return keys

    def wait_until_all(self, verb: str) -> None:
        """Waits until all live members `have` or `use` the key."""

        def obstacle() -> str | None:
            entry = self.keyring().get(self.id)
            if entry is None:
                return f"this agent has not received key {self.id}"
            if entry[verb] < entry["alive"]:
                return f"only {entry[verb]} of {entry['alive']} members {verb} key {self.id}: see `shoal keyring list`"
            return None

        shoal.wait(self.module, obstacle)

    def primary(self) -> bool:
        """Installs and uses the key."""
        entry = self.keyring().get(self.id)
        changed = entry is None or not entry["primary"]
        if changed and not self.module.check_mode:
            if entry is None:
                self.agent.run("keyring", "install", stdin=self.key)
            self.wait_until_all("have")
            self.agent.run("keyring", "use", self.id)
        return changed

    def saved(self) -> bool:
        """Replaces the key file."""
        content = f"{self.key}\n".encode()
        changed = not shoal.is_current(shoal.KEY_FILE, content)
        if not self.module.check_mode:
            self.wait_until_all("use")
            if changed:
                shoal.replace_file(shoal.KEY_FILE, content)
        return changed

    def exclusive(self) -> bool:
        """Removes the other keys."""
        others = self.keyring().keys() - {self.id}
        if not self.module.check_mode:
            for other in others:
                self.wait_until_all("use")
                self.agent.run("keyring", "remove", other)
        return bool(others)


def main() -> None:
    """Runs the module."""
    steps = {"primary": Rotation.primary, "saved": Rotation.saved, "exclusive": Rotation.exclusive}
    arguments = {
        "state": {"choices": list(steps), "required": True},
        "key": {"required": True, "no_log": True},
        "timeout": {"type": "int", "default": 60},
    }
    module = basic.AnsibleModule(arguments, supports_check_mode=True)
    module.exit_json(changed=steps[module.params["state"]](Rotation(module)))


if __name__ == "__main__":
    main()
