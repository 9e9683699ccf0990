#!/usr/bin/env python3
"""Packs a built program as the wheel `shoal-directory-bin`, and prints the wheel's path.

    packaging/wheel.py DIRECTORY VERSION x86_64|aarch64 PROGRAM

pip installs the program itself as a script, so no Python process stands between a test and its sandbox. Build backends
that can do this also want to compile the program, and a release has already done that.
"""

import argparse
import base64
import hashlib
import re
import subprocess
import sys
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
OLDEST_GLIBC = 17


def platform(program: Path, architecture: str) -> str:
    """Return the tag of the oldest systems on which the program runs (PEP 600)."""
    needed = subprocess.check_output(["readelf", "--version-info", program], text=True)
    minor = max([OLDEST_GLIBC, *map(int, re.findall(r"GLIBC_2\.(\d+)", needed))])
    return f"manylinux_2_{minor}_{architecture}"


def record(name: str, content: bytes) -> str:
    """Return a file's line in RECORD."""
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def pack(directory: Path, version: str, architecture: str, program: Path) -> Path:
    """Write the wheel. The same program always gives the same file."""
    package, tag = f"shoal_directory_bin-{version}", f"py3-none-{platform(program, architecture)}"
    info, script = f"{package}.dist-info", f"{package}.data/scripts/shoal"
    licences = [*sorted(ROOT.glob("LICENSE*")), ROOT / "packaging/LICENSE-THIRD-PARTY"]
    metadata = [
        "Metadata-Version: 2.4",
        "Name: shoal-directory-bin",
        f"Version: {version}",
        "Summary: The program of Shoal, a service directory with no servers",
        "License-Expression: MIT OR Apache-2.0",
        *(f"License-File: {licence.name}" for licence in licences),
    ]
    files = {
        script: program.read_bytes(),
        **{f"{info}/licenses/{licence.name}": licence.read_bytes() for licence in licences},
        f"{info}/METADATA": "\n".join([*metadata, ""]).encode(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: shoal\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
    }
    files[f"{info}/RECORD"] = "".join([*map(record, files, files.values()), f"{info}/RECORD,,\n"]).encode()
    wheel = directory / f"{package}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100755 if name == script else 0o100644) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return wheel


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("version")
    parser.add_argument("architecture", choices=["x86_64", "aarch64"])
    parser.add_argument("program", type=Path)
    sys.stdout.write(f"{pack(**vars(parser.parse_args()))}\n")
