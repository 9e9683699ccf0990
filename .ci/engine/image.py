"""The image of packaging/Containerfile, and an agent in a container of it."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from agents import Failure, poll
from daemon import docker
from hosts import Hosts, Instance, shoal, wait_for
from registration import equal

CONTAINERFILE = Path("packaging/Containerfile")
BASE = "debian:bookworm-slim"
# Where the caller of this program provides the files of the base image.
BASE_FD = 3
# What the image changes in its base: users, and empty logs of apt.
CHANGES_BYTES_MAX = 16 << 10
# The user of the image, which has to own the directory of the socket.
USER = 7946
RUN = Path("/run/shoal")


def test(hosts: Hosts, work: Path) -> str:
    """Builds the image and runs an agent that joins the others."""
    with os.fdopen(BASE_FD, "rb") as files:
        docker("import", "-", BASE, stdin=files)
    context = work / "program"
    context.mkdir()
    shutil.copy(hosts.program, context / "shoal")
    choice = ["--target", "prebuilt", "--build-arg", "PROGRAM=shoal"]
    docker("build", "--file", str(CONTAINERFILE), *choice, "--tag", "shoal", str(context))
    added = check_files()
    check_sources(hosts.program, work / "sources")
    run_agent(hosts)
    return f"the image adds {added} to its base, and its agent joined, kept its registration and left"


def check_files() -> str:
    """Checks that the image adds only the program to its base."""
    layers = json.loads(docker("inspect", "--format", "{{json .GraphDriver.Data}}", "shoal"))
    *own, base = map(Path, [layers["UpperDir"], *layers["LowerDir"].split(":")])
    files = {file: file.relative_to(layer) for layer in own for file in layer.rglob("*") if file.is_file()}
    changes = {name: file.stat().st_size for file, name in files.items() if name != Path("usr/bin/shoal")}
    if sum(changes.values()) > CHANGES_BYTES_MAX:
        raise Failure(f"the image adds {changes} to {base}")
    return f"the program and {sum(changes.values())} bytes"


def check_sources(program: Path, sources: Path) -> None:
    """Checks that the stage which compiles the program has all files for that. Compiling it takes too long here."""
    sources.mkdir()
    copied = [
        word for line in re.findall(r"^COPY ([^-$].*) \S+$", CONTAINERFILE.read_text(), re.M) for word in line.split()
    ]
    for name in copied:
        if Path(name).is_dir():
            shutil.copytree(name, sources / name)
        else:
            shutil.copy(name, sources)
    manifest = ["cargo", "metadata", "--offline", "--locked", "--no-deps", "--format-version=1"]
    ended = subprocess.run(manifest, cwd=sources, capture_output=True, text=True, check=False)
    if ended.returncode != 0:
        raise Failure(f"{CONTAINERFILE} does not copy what Cargo.toml names: {ended.stderr}")
    # Cargo lists there which files it compiled.
    used = program.with_suffix(".d")
    if used.exists():
        here = f"{Path.cwd()}/"
        names = [name.removeprefix(here) for name in used.read_text().split()[1:] if name.startswith(here)]
        # The image gets the name of the build as an argument.
        names = [name for name in names if not name.startswith(".git/")]
        # The list may be from an earlier build, and name files that have been removed since.
        names = [name for name in names if Path(name).exists()]
        missing = [name for name in names if not (sources / name).exists()]
        equal("files of the program that the Containerfile does not copy", missing, [])


def run_agent(hosts: Hosts) -> None:
    """Runs an agent as the Containerfile says, and uses it from outside."""
    first, other = hosts.agents
    RUN.mkdir()
    os.chown(RUN, USER, USER)
    places = ["--network", "host", "--volume", "shoal:/var/lib/shoal", "--volume", f"{RUN}:{RUN}"]
    flags = ["--node", "boxed", "--bind", "127.0.0.9", "--join", first.address]
    docker("run", "--detach", "--name", "boxed", "--health-interval", "500ms", *places, "shoal", "agent", *flags)

    def member() -> str:
        statuses = {member["name"]: str(member["status"]) for member in other.get("/v1/shoal/members")}
        return statuses.get("boxed", "unknown")

    poll("the agent in the container joins", lambda: member() == "alive")
    health = ["inspect", "--format", "{{.State.Health.Status}}", "boxed"]
    poll("the agent in the container is healthy", lambda: docker(*health) == "healthy")
    # Without --socket, the command finds the agent of the host.
    shoal(hosts.program, "register", "api", "127.0.0.9:80")
    registered = {"api": Instance("api", 80)}
    wait_for(other, registered)
    docker("stop", "boxed")
    equal("exit code of the agent", docker("inspect", "--format", "{{.State.ExitCode}}", "boxed"), "0")
    poll("the agent in the container has left", lambda: member() == "left")
    wait_for(other, {})
    docker("start", "boxed")
    wait_for(other, registered)
    docker("rm", "--force", "boxed")
