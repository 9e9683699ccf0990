#!/usr/bin/python
"""Installs the package file at `path`, unless its version is installed. Returns whether any version was `installed`."""

from __future__ import annotations

from ansible.module_utils import basic, shoal  # type: ignore[import-not-found]


def main() -> None:
    """Runs the module."""
    module = basic.AnsibleModule({"path": {"type": "path", "required": True}}, supports_check_mode=True)
    package = shoal.PackageFile(module, module.params["path"])
    if not package.is_installed and not module.check_mode:
        package.install()
    module.exit_json(
        changed=not package.is_installed,
        installed=package.installed_version is not None,
        diff={"before": f"{package.installed_version or 'not installed'}\n", "after": f"{package.version}\n"},
    )


if __name__ == "__main__":
    main()
