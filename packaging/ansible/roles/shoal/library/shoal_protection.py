#!/usr/bin/python
"""Takes a running agent to the final `rules` for protected services. In the order of a run, `state` is one of:

signable      Fails if `service_keys` cannot sign an instance that this host signs today.
transitional  Loads rules that accept both the old and the new keys. Providers can change their keys afterwards.
harmless      Waits up to `timeout` seconds until `rules` would hide nothing that lookups return now.
final         Loads `rules`.
"""

from __future__ import annotations

import json
from typing import Any

from ansible.module_utils import basic, shoal, shoal_rules  # type: ignore[import-not-found]

ADVICE = "Check shoal_protect and shoal_service_keys, or set shoal_allow_hiding to true"


def shown_rows(module: Any, agent: Any) -> list[tuple[Any, Any]]:
    """What the agent shows and the final rules enforce: rows of `shoal protect status`, each with its rule."""
    if not shoal_rules.FILE.exists():
        return []
    # Status 1 also stands for a row with a problem, and for an agent that has not loaded the file yet.
    code, text, error = agent.run("protect", "status", "--format", "json", check=False)
    if code not in (0, 1):
        module.fail_json(msg=error)
    pairs = [(row, shoal_rules.rule_for(module.params["rules"], row["service"])) for row in json.loads(text or "[]")]
    return [(row, rule) for row, rule in pairs if shoal_rules.enforces(rule) and not row["hidden"]]


def require_signable(module: Any, agent: Any) -> bool:
    """Implements the state `signable`."""
    node = agent.query("status")["node"]
    keys = shoal_rules.public_keys(module).values()
    for row, rule in shown_rows(module, agent):
        if row["node"] == node and row["key"] and not any(shoal_rules.lists(rule, key) for key in keys):
            module.fail_json(msg=f"this host could no longer sign {row['service']}. {ADVICE}")
    return False


def would_hide(rule: Any, row: Any) -> bool:
    """Whether an enforced rule hides a row, other than by an explicit `trust_links: false`."""
    if row["cluster"]:
        return rule.get("trust_links") is None
    return bool(row["problem"]) or not shoal_rules.lists(rule, row["key"])


def wait_until_harmless(module: Any, agent: Any) -> bool:
    """Implements the state `harmless`."""

    def obstacle() -> str | None:
        rows = [row for row, rule in shown_rows(module, agent) if would_hide(rule, row)]
        names = [f"{row['service']} on {row['node'] or row['cluster']} ({row['why']})" for row in rows[:10]]
        return f"the final rules were not applied, as they would hide {'; '.join(names)}. {ADVICE}" if rows else None

    shoal.wait(module, obstacle)
    return False


def load(module: Any, agent: Any, rules: list[Any]) -> bool:
    """Writes the rules and reloads, or restores the file. Returns whether the file has changed."""
    before = shoal_rules.FILE.read_bytes() if shoal_rules.FILE.exists() else None
    after = shoal_rules.render(rules)
    if not module.check_mode:
        shoal.replace_file(shoal_rules.FILE, after)
        code, _, error = agent.run("reload", check=False)
        if code != 0:
            shoal.replace_file(shoal_rules.FILE, before)
            module.fail_json(msg=error)
    return bool(before != after)


def load_transitional(module: Any, agent: Any) -> bool:
    """Implements the state `transitional`. An agent without rules hides nothing."""
    old = shoal_rules.installed(module)
    return bool(old) and load(module, agent, shoal_rules.transitional(old, module.params["rules"]))


def load_final(module: Any, agent: Any) -> bool:
    """Implements the state `final`."""
    return load(module, agent, module.params["rules"])


def main() -> None:
    """Runs the module."""
    states = {
        "signable": require_signable,
        "transitional": load_transitional,
        "harmless": wait_until_harmless,
        "final": load_final,
    }
    arguments = {
        "state": {"choices": list(states), "required": True},
        "rules": {"type": "list", "elements": "dict", "required": True},
        "service_keys": {"type": "dict", "default": {}, "no_log": True},
        "timeout": {"type": "int", "default": 60},
    }
    module = basic.AnsibleModule(arguments, supports_check_mode=True)
    module.exit_json(changed=states[module.params["state"]](module, shoal.LocalAgent(module)))


if __name__ == "__main__":
    main()
