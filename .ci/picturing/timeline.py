"""Draws what follows when a host loses power, with the medians of a simulation."""

from __future__ import annotations

import json
import math
import subprocess
from pathlib import Path

SIMULATION = ["simulations/outages/power_loss.toml", "--set", "on_agent_failure=verify", "--set", "service=web"]
WIDTH, HEIGHT, MARGIN = 760, 170, 24
RED, AMBER, GREY, INK = "#c9372c", "#e2b203", "#8590a2", "#1f2328"


def draw(shoal: Path) -> str:
    """The picture as SVG."""
    report = json.loads(subprocess.check_output([shoal, "simulate", *SIMULATION, "--format", "json", "--quiet"]))
    (group,) = report["groups"]
    avoided, failed = (float(group["figures"][name]["median"]) for name in ("instances_gone_max", "detected_full_max"))
    end = math.ceil(failed + 1)

    def x(seconds: float) -> int:
        return round(MARGIN + seconds / end * (WIDTH - 2 * MARGIN))

    def text(at: int, y: int, words: str, more: str = "") -> str:
        return f'<text x="{at}" y="{y}" {more}>{words}</text>'

    phases = [
        (0.0, avoided, RED, "#fff", "requests to it fail", "Power is lost"),
        (
            avoided,
            failed,
            AMBER,
            INK,
            "silent: the host can still refute the suspicion",
            "Lookups no longer return the host",
        ),
        (failed, end, GREY, "#fff", "failed", "All agents mark it failed"),
    ]
    parts = [f'<rect width="{WIDTH}" height="{HEIGHT}" fill="#fff"/>']
    for begin, until, fill, ink, state, event in phases:
        parts += [
            f'<rect x="{x(begin)}" y="64" width="{x(until) - x(begin)}" height="32" fill="{fill}"/>',
            f'<path d="M{x(begin)} 18V96" stroke="{INK}"/>',
            text(x(begin) + 6, 30, f"{begin:.1f} s", 'font-weight="bold"'),
            text(x(begin) + 6, 49, event),
            text((x(begin) + x(until)) // 2, 85, state, f'text-anchor="middle" fill="{ink}"'),
        ]
    parts += [text(x(second), 116, f"{second} s", 'text-anchor="middle" fill="#59636e"') for second in range(end + 1)]
    method = f"Medians of {group['runs']} simulated runs with 50 hosts and default settings"
    parts.append(text(MARGIN, 152, method, 'fill="#59636e"'))
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" width="{WIDTH}"'
    return f'{head} font-family="sans-serif" font-size="12" fill="{INK}">\n' + "\n".join(parts) + "\n</svg>\n"
