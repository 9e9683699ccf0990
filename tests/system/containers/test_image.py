"""The image of packaging/Containerfile, and an agent in a container of it."""

import json
import os
import re
import shutil
from pathlib import Path

from system.harness import ROOT, poll, programs

from .cluster import Instance
from .engines import CONTAINERFILE

# What the image changes in its base: users, and empty logs of apt.
CHANGES_BYTES_MAX = 16 << 10
# The user of the image, which has to own the directory of the socket.
USER = 7946
RUN = Path("/run/shoal")


def test_image_adds_only_the_binary_to_its_base(docker, image):
    layers = json.loads(docker("inspect", "--format", "{{json .GraphDriver.Data}}", image))
    *own, _base = map(Path, [layers["UpperDir"], *layers["LowerDir"].split(":")])
    files = {file: file.relative_to(layer) for layer in own for file in layer.rglob("*") if file.is_file()}
    changes = {name: file.stat().st_size for file, name in files.items() if name != Path("usr/bin/shoal")}
    assert sum(changes.values()) <= CHANGES_BYTES_MAX, changes


def test_build_stage_copies_all_sources(shoal, tmp_path):
    # Compiling them would take too long.
    copied = [
        word for line in re.findall(r"^COPY ([^-$].*) \S+$", CONTAINERFILE.read_text(), re.M) for word in line.split()
    ]
    for name in copied:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, tmp_path / name)
        else:
            shutil.copy(ROOT / name, tmp_path)
    manifest = f"--manifest-path={tmp_path}/Cargo.toml"
    programs.outside("cargo", "metadata", manifest, "--offline", "--locked", "--no-deps", "--format-version=1")
    # Cargo lists there which files it compiled.
    used = shoal.with_suffix(".d")
    if used.exists():
        here = f"{ROOT}/"
        names = [name.removeprefix(here) for name in used.read_text().split()[1:] if name.startswith(here)]
        # The image gets the name of the build as an argument.
        names = [name for name in names if not name.startswith(".git/")]
        # The list may be from an earlier build, and name files that have been removed since.
        names = [name for name in names if (ROOT / name).exists()]
        assert [name for name in names if not (tmp_path / name).exists()] == []


def test_agent_in_the_image_joins_leaves_and_keeps_its_registration(docker, image, cluster):
    RUN.mkdir()
    os.chown(RUN, USER, USER)
    places = ["--network", "host", "--volume", "shoal:/var/lib/shoal", "--volume", f"{RUN}:{RUN}"]
    flags = ["--node", "boxed", "--bind", "127.0.0.9", "--allow-plaintext", "--join", cluster.local.address]
    docker("run", "--detach", "--name", "boxed", "--health-interval", "500ms", *places, image, "agent", *flags)

    poll("the agent in the container joins", lambda: "boxed" in cluster.remote.members())
    health = ["inspect", "--format", "{{.State.Health.Status}}", "boxed"]
    poll("the agent in the container is healthy", lambda: docker(*health) == "healthy", interval_s=0.5)
    # Without --socket, the command finds the agent of the host.
    cluster.sandbox.run("env", "--unset=SHOAL_SOCKET", "shoal", "register", "api", "127.0.0.9:80")
    registered = {"api": Instance("api", 80)}
    cluster.wait_for(registered)
    docker("stop", "boxed")
    assert docker("inspect", "--format", "{{.State.ExitCode}}", "boxed") == "0"
    poll("the agent in the container has left", lambda: "boxed" in cluster.remote.members("left"))
    cluster.wait_for({})
    docker("start", "boxed")
    cluster.wait_for(registered)


def test_agent_as_process_1_reaps_orphans_and_keeps_every_exit_status(docker, image):
    flags = ["--node", "init", "--bind", "127.0.0.10:0", "--no-persist", "--enable-script-checks"]
    definitions = Path("/run/orphans")
    definitions.mkdir(mode=0o755)
    # Every run leaves a process behind, and some runs exit at the same moment as other runs' orphans.
    scripts = [f"sleep 0.{n % 3} >/dev/null 2>&1 & echo >>/tmp/runs; sleep 0.{n % 2}" for n in range(20)]
    checks = [{"args": ["/bin/sh", "-c", script], "interval": "1s"} for script in scripts]
    (definitions / "web.json").write_text(json.dumps({"service": {"name": "web", "checks": checks}}))
    places = ["--network", "host", "--volume", f"{definitions}:/etc/shoal:ro"]
    docker("run", "--detach", "--name", "init", *places, image, "agent", *flags)

    def inside(script):
        return docker("exec", "init", "sh", "-c", script)

    poll("the checks have run", lambda: int(inside("cat /tmp/runs 2>/dev/null | wc -l")) > 100, interval_s=0.5)

    zombies = "cat /proc/[0-9]*/status 2>/dev/null | grep zombie | wc -l"
    poll("no zombie is left", lambda: inside(zombies) == "0", interval_s=0.3)
    inside("shoal checks --fail-on warning")
    docker("stop", "init")
    log = docker.sandbox.run("sh", "-c", "docker logs init 2>&1")
    assert "agent starts" in log
    assert "no child processes" not in log
