#!/usr/bin/python
"""Makes the resolver `unit` apply its configuration, and waits until this node's name in `domain` resolves.

The resolver is restarted if it was `reconfigured`, or if the lookup fails, as it does after an interrupted run.
"""

from __future__ import annotations

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]


def main() -> None:
    """Runs the module."""
    arguments = {"unit": {}, "domain": {}, "reconfigured": {"type": "bool"}, "timeout": {"type": "int"}}
    module = basic.AnsibleModule(arguments, supports_check_mode=True)
    agent = shoal.LocalAgent(module)
    if module.check_mode and agent.status() is None:
        module.exit_json(changed=module.params["reconfigured"])
    unit = module.params["unit"]
    name = f"{agent.query('status')['node']}.node.{module.params['domain']}"

    def obstacle() -> str | None:
        if module.run_command(["getent", "hosts", name])[0] == 0:
            return None
        return f"{name} does not resolve: expected /etc/resolv.conf to point to {unit}"

    changed = module.params["reconfigured"] or obstacle() is not None
    if changed and not module.check_mode:
        shoal.output(module, "systemctl", "restart", unit)
        shoal.wait(module, obstacle)
    module.exit_json(changed=changed)


if __name__ == "__main__":
    main()
