#!/usr/bin/python
"""Restarts the agent with the files with which it was last ready, and with the previous version of `package`."""

from __future__ import annotations

from pathlib import Path

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]


def main() -> None:
    """Runs the module."""
    module = basic.AnsibleModule({"package": {"type": "path"}})
    shoal.PENDING.touch()
    for path, content in shoal.read_backup().items():
        shoal.replace_file(path, content)
    module.run_command(["systemctl", "reset-failed", "shoal"])
    restored = "the previous files"
    if module.params["package"]:
        previous = shoal.previous_package(Path(module.params["package"]))
        if previous.exists():
            shoal.PackageFile(module, str(previous)).install()
            restored += " and package"
        else:
            restored += ", but not the package, which this role did not install"
    # An agent that is not ready may not answer, so it is not asked for a forecast.
    shoal.output(module, "systemctl", "restart", "shoal")
    shoal.PENDING.unlink()
    module.exit_json(changed=True, restored=restored)


if __name__ == "__main__":
    main()
