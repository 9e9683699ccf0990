#!/usr/bin/python
"""Replaces the role's files in /etc/shoal as a set, and returns the `files` that change.

The `validate` option of `template` sees one file, but settings, secrets and definitions are valid only together. So the
binary of `package` checks a copy of the whole directory first, as the agent's user.

`services` is JSON in base64. If it were a secret dictionary, Ansible would mask every name and port in error messages.
With `transitional`, the new `rules` are merged with the installed ones, and shoal_protection completes the change.
"""

from __future__ import annotations

import base64
import json
import re
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

from ansible.module_utils import basic, shoal, shoal_rules  # type: ignore[import-not-found]

SECRETS_DIR = shoal.CONFIG_DIR / "ansible"
HIDDEN = "(hidden)"
REQUIRE_TOKEN = "http_require_token"
# Matches a settings file that closes the API. Files for older packages do that with tokens alone.
CLOSED_API = re.compile(
    rf"^({REQUIRE_TOKEN} *= *true|http_token_file *=|tokens *= *\{{ *[^ }}]|\[tokens])", re.MULTILINE
)


def toml_pairs(table: dict[str, Any]) -> list[str]:
    """The entries of a table. TOML has no null, so such entries stay unset."""
    return [
        f"{key if re.fullmatch('[A-Za-z0-9_-]+', key) else toml_value(key)} = {toml_value(value)}"
        for key, value in sorted(table.items())
        if value is not None
    ]


def toml_value(value: Any) -> str:
    """A value on one line."""
    if isinstance(value, dict):
        return "{ " + ", ".join(toml_pairs(value)) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml_value, value)) + "]"
    return json.dumps(value, ensure_ascii=False)


def names_token(rule: Any) -> bool:
    """Whether `access`, or a part of it, contains a `token:NAME`."""
    if isinstance(rule, dict):
        return any(map(names_token, rule.values()))
    if isinstance(rule, list):
        return any(map(names_token, rule))
    return str(rule).startswith("token:")


def token_requirement(module: Any) -> bool | None:
    """The value of `http_require_token`, or None to omit it. Only an explicit false reopens a closed API."""
    settings = module.params["settings"]
    explicit = settings.get(REQUIRE_TOKEN)
    if explicit is not None and not isinstance(explicit, bool):
        module.fail_json(msg=f"shoal_settings.{REQUIRE_TOKEN} is {explicit!r}: expected true or false")
    has_token = bool(module.params["tokens"] or settings.get("tokens") or settings.get("http_token_file"))
    was_closed = shoal.SETTINGS_FILE.exists() and bool(
        CLOSED_API.search(shoal.SETTINGS_FILE.read_text(errors="replace"))
    )
    if explicit is not None:
        return bool(explicit)
    if has_token or names_token(settings.get("access")):
        return True
    if was_closed:
        module.warn(
            f"the inventory has no tokens, but this host still requires one: set {REQUIRE_TOKEN} in shoal_settings to "
            "true, so that new hosts do too, or to false, to open the API"
        )
        return True
    return None


def secret_text(value: Any) -> str:
    """The contents of a secret file. ansible-core 2.14 turns a string that looks like JSON into a mapping or a list."""
    return json.dumps(value, indent=2) + "\n" if isinstance(value, (dict, list)) else str(value)


def wanted_files(module: Any, require_token: bool | None = None) -> dict[Path, bytes]:
    """The contents of all managed files."""
    params = module.params
    services = json.loads(base64.b64decode(params["services"]))
    for name in [*services, *params["tokens"], *params["secret_files"], *params["service_keys"]]:
        if not re.fullmatch(r"\w[\w.:@-]*", name):
            module.fail_json(msg=f"{name!r}: expected only letters, digits and _.:@-, because it is a file name")
    settings = {**params["settings"], "key_file": str(shoal.KEY_FILE), REQUIRE_TOKEN: require_token}
    files = {SECRETS_DIR / name: secret_text(value) for name, value in params["secret_files"].items()}
    files[shoal.KEY_FILE] = params["key"].strip() + "\n"
    for name, value in params["tokens"].items():
        path = SECRETS_DIR / f"{name}.token"
        secrets = value if isinstance(value, list) else [value]
        files[path] = "".join(str(secret).strip() + "\n" for secret in secrets)
        settings["tokens"] = {**settings.get("tokens", {}), name: str(path)}
    rules = params["rules"]
    for name, public in sorted(shoal_rules.public_keys(module).items()):
        if not any(shoal_rules.lists(rule, public) for rule in rules):
            module.warn(f"the service key {name} is not deployed, because no rule in shoal_protect lists {public}")
            continue
        path = SECRETS_DIR / f"{name}.service-key"
        files[path] = params["service_keys"][name].strip() + "\n"
        settings["service_key_files"] = [*settings.get("service_key_files", []), str(path)]
    if params["transitional"]:
        rules = shoal_rules.transitional(shoal_rules.installed(module), rules)
    if rules:
        files[shoal_rules.FILE] = shoal_rules.render(rules).decode()
    for name, fields in services.items():
        if not isinstance(fields, dict):
            module.fail_json(msg=f"shoal_services.{name}: expected a definition, such as {{port: 8080}}")
        given = {field.lower() for field in fields}
        service = {**{field: name for field in ("id", "name") if field not in given}, **fields}
        text = json.dumps({"service": service}, indent=2, sort_keys=True)
        files[shoal.CONFIG_DIR / f"ansible-service-{name}.json"] = text + "\n"
    files[shoal.SETTINGS_FILE] = "\n".join(["# Managed by Ansible.", *toml_pairs(settings), ""])
    return {path: text.encode() for path, text in files.items()}


def stale_files(wanted: dict[Path, bytes]) -> list[Path]:
    """The managed files that the inventory no longer has."""
    existing = [*shoal.CONFIG_DIR.glob("ansible-service-*.json"), *SECRETS_DIR.glob("*")]
    existing += shoal.CONFIG_DIR.glob(shoal_rules.FILE.name)
    return [path for path in existing if path not in wanted]


def stage(copy: Path, wanted: dict[Path, bytes]) -> None:
    """Builds the future directory in `copy`. Other people's files are linked, so their permissions still apply."""
    (copy / SECRETS_DIR.name).mkdir(parents=True)
    stale = stale_files(wanted)
    for path in shoal.CONFIG_DIR.glob("*"):
        # Settings refer to all other files by their real paths, so a link would be reported as unread.
        if path not in [*wanted, *stale] and path.suffix.lower() in (".toml", ".json", ".hcl"):
            (copy / path.name).symlink_to(path)
    for path, content in wanted.items():
        for managed in (shoal.KEY_FILE, SECRETS_DIR):
            content = content.replace(b'"' + bytes(managed), b'"' + bytes(copy / managed.name))
        staged = copy / path.relative_to(shoal.CONFIG_DIR)
        staged.touch(mode=0o600)
        staged.write_bytes(content)


def validate(module: Any, package: Any, binary: Path, copy: Path, wanted: dict[Path, bytes]) -> None:
    """Fails the module unless `shoal config check` accepts the future directory, which is staged in `copy`."""
    command = [str(binary), "config", "check", "--config-dir", str(copy), "--data-dir", "/var/lib/shoal"]
    if package.installed_version is not None:
        for path in [copy, copy / SECRETS_DIR.name, *(copy / file.relative_to(shoal.CONFIG_DIR) for file in wanted)]:
            shutil.chown(path, "shoal", "shoal")
        copy.parent.chmod(0o711)
        command = [module.get_bin_path("runuser", required=True), "-u", "shoal", "--", *command]
    code, _, error = module.run_command(command, cwd="/", environ_update=shoal.unit_environment())
    error = error.replace(str(copy), str(shoal.CONFIG_DIR)).strip()
    if code != 0:
        module.fail_json(msg=f"the configuration is invalid, and was not written: {error}")
    if error:
        module.warn(error)


def validated_files(module: Any, package: Any) -> dict[Path, bytes]:
    """The contents of all managed files, in a form that the package's binary accepts."""
    # Hardened hosts cannot run a binary in /tmp.
    with tempfile.TemporaryDirectory(dir=shoal.CACHE) as name:
        directory = Path(name)
        binary = shoal.BINARY if package.is_installed else package.unpack_binary(directory)
        wanted = wanted_files(module, token_requirement(module))
        stage(directory / "config", wanted)
        validate(module, package, binary, directory / "config", wanted)
    return wanted


def write(module: Any, package: Any, before: dict[Path, bytes | None], wanted: dict[Path, bytes]) -> None:
    """Changes the files in `before`, and restores them if the agent predicts that a restart would do harm."""
    agent = shoal.LocalAgent(module)
    is_running = agent.status() is not None
    was_pending = shoal.PENDING.exists()
    shoal.back_up(before)
    shoal.PENDING.touch()
    for path in before:
        shoal.replace_file(path, wanted.get(path))
    # Only the agent can see that a port is taken, or that its sandbox hides a file.
    forecast = agent.forecast() if is_running else {}
    if is_running and (not package.is_installed or agent.is_outdated()):
        # The files are meant for another version.
        forecast.pop("failure", None)
    reason = shoal.refusal(module, forecast)
    if reason:
        for path, content in before.items():
            shoal.replace_file(path, content)
        if not was_pending:
            shoal.PENDING.unlink()
            shoal.BACKUP.unlink()
        module.fail_json(msg=f"the change was reverted, because {reason}")


def masked(value: Any, field: str = "") -> Any:
    """A definition without the parts that can contain credentials."""
    field = field.lower().replace("_", "")
    if field in ("token", "header", "body", "script"):
        return HIDDEN
    if field in ("args", "scriptargs") and isinstance(value, list):
        return value[:1] + [HIDDEN] * len(value[1:])
    if isinstance(value, dict):
        return {name: masked(item, name) for name, item in value.items()}
    if isinstance(value, list):
        return [masked(item) for item in value]
    if field == "http" and isinstance(value, str):
        return re.sub(r"(?<=//).*(?=@)|(?<=\?).*", HIDDEN, value)
    return value


def shown(path: Path, content: bytes | None) -> str | None:
    """What a diff may show of a file."""
    if content is None:
        return None
    if path in (shoal.SETTINGS_FILE, shoal_rules.FILE):
        return content.decode(errors="replace")
    if path.match("ansible-service-*.json") and path.parent == shoal.CONFIG_DIR:
        with suppress(ValueError):
            return json.dumps(masked(json.loads(content)), indent=2) + "\n"
    return f"{HIDDEN}\n"


def describe(path: Path, before: bytes | None, after: bytes | None) -> Any:
    """The diff of a file."""
    old, new = shown(path, before), shown(path, after)
    if old == new:
        new = f"{new}(changed: {'hidden contents' if before != after else 'owner or mode'})\n"
    return shoal.file_diff(path, old, new)


def main() -> None:
    """Runs the module."""
    arguments = {
        "settings": {"type": "dict", "required": True},
        "key": {"required": True, "no_log": True},
        "services": {"required": True, "no_log": True},
        "tokens": {"type": "dict", "default": {}, "no_log": True},
        "secret_files": {"type": "dict", "default": {}, "no_log": True},
        "service_keys": {"type": "dict", "default": {}, "no_log": True},
        "rules": {"type": "list", "elements": "dict", "default": []},
        "transitional": {"type": "bool", "default": False},
        "package": {"type": "path"},
        "allow_cluster_move": {"type": "bool", "default": False},
    }
    module = basic.AnsibleModule(arguments, supports_check_mode=True)
    if module.params["package"] is None:
        module.warn("the configuration was not validated, because check mode does not transfer the package")
        package = None
        wanted = wanted_files(module, token_requirement(module))
    else:
        package = shoal.PackageFile(module, module.params["package"])
        wanted = validated_files(module, package)
    # In this order, the settings never refer to a missing secret.
    changing = [path for path, content in wanted.items() if not shoal.is_current(path, content)] + stale_files(wanted)
    before = {path: path.read_bytes() if path.exists() else None for path in changing}
    if package and changing and not module.check_mode:
        write(module, package, before, wanted)
    diff = [describe(path, content, wanted.get(path)) for path, content in before.items()]
    files = [str(path) for path in changing]
    module.exit_json(changed=bool(changing), files=files, changes_rules=shoal_rules.FILE in changing, diff=diff)


if __name__ == "__main__":
    main()
