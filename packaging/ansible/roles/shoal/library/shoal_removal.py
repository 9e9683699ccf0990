#!/usr/bin/python
"""Makes the agent leave its cluster, then removes the package, its data and the role's files."""

from __future__ import annotations

import shutil
from pathlib import Path

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]

DATA_DIRS = (Path("/var/lib/shoal"), Path("/var/lib/shoal-proxy"))


def main() -> None:
    """Runs the module."""
    module = basic.AnsibleModule({}, supports_check_mode=True)
    files = [shoal.KEY_FILE, shoal.SETTINGS_FILE, *shoal.CONFIG_DIR.glob("ansible*"), shoal.CACHE, *DATA_DIRS]
    files = [path for path in files if path.exists()]
    is_installed = shoal.BINARY.exists()
    status = shoal.LocalAgent(module).status()
    if is_installed and status is None:
        module.warn("the agent was not running, so it could not leave: run `shoal force-leave NODE` on another host")
    if not module.check_mode:
        if is_installed:
            # A proxy of names that the role has not set up would write its table again. Older packages lack the unit.
            module.run_command(["systemctl", "stop", "shoal-proxy.service"])
            shoal.output(module, "systemctl", "disable", "--now", "shoal")
        # The package keeps the agent's user for as long as /etc/shoal has files.
        for path in files:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        if module.get_bin_path("rpm") and module.run_command(["rpm", "--query", "shoal"])[0] == 0:
            shoal.output(module, "rpm", "--erase", "shoal")
        elif is_installed:
            shoal.apt_get(module, "purge", "shoal")
    module.exit_json(changed=is_installed or bool(files))


if __name__ == "__main__":
    main()
