"""The prepared list chooses as a scan of all instances would, and a dropped list frees its thread."""

from __future__ import annotations

import json
import random
import threading
import time
from collections import Counter

import pytest

import shoal
from shoal import calling
from shoal.catalog import parse_health
from shoal.choices import Choices


def entry(port: int, rank: int = 0, weight: int = 1, status: str = "passing", note: str = "") -> dict[str, object]:
    check = {"Node": "n1", "CheckID": "c", "Status": status, "Output": note, "Notes": ""}
    service = {"ID": str(port), "Address": "", "Port": port, "Tags": [note], "Meta": {"Node": note}}
    node = {"Node": "n1", "Address": "10.0.0.1"}
    return {"Node": node, "Service": service, "Checks": [check], "Rank": rank, "Weight": weight}


@pytest.mark.parametrize("seed", range(20))
def test_shares_follow_the_weights_of_the_least_doubted_with_the_best_rank(seed: int) -> None:
    draw = random.Random(seed)
    random.seed(seed)
    rows = {port: (draw.randrange(3), draw.randrange(2), draw.randrange(4)) for port in range(8)}
    choices = Choices("web", None, parse_health([entry(port, *row[1:]) for port, row in rows.items()]))
    best = {port: row[2] for port, row in rows.items() if row[:2] == min(rows.values())[:2]}
    weights = best if any(best.values()) else dict.fromkeys(best, 1)

    picks = Counter(choices.pick(lambda address: rows[address.port][0]).port for _ in range(3000))

    assert set(picks) == {port for port, weight in weights.items() if weight}
    assert all(abs(picks[port] / 3000 - weight / sum(weights.values())) < 0.04 for port, weight in weights.items())


def test_updates_equal_a_fresh_parse_whatever_the_texts_contain() -> None:
    draw, choices = random.Random(1), Choices("web", None)
    for _ in range(200):
        entries = [
            entry(port, status=draw.choice(["passing", "critical"]), note=draw.choice(["", '},{"Node":{', "]"]))
            for port in draw.sample(range(5), draw.randrange(6))
        ]
        choices = choices.updated(json.dumps(entries, separators=draw.choice([(",", ":"), None])).encode())

        assert choices.instances == parse_health(entries)


def test_one_call_tries_a_failed_instance_while_the_others_avoid_it() -> None:
    choices = Choices("web", None, parse_health([entry(1), entry(2)]))
    failed, bad = calling.AvoidedAddresses(), choices.instances[0].address

    def tries() -> calling.CallTries:
        return calling.CallTries(failed, calling.AvoidedAddresses(), timeout=1, idempotent=True, standby=False)

    def chosen() -> set[int]:
        return {tries().choose(choices).port for _ in range(100)}

    failed.add(bad, 0)
    assert chosen() == {1, 2}
    with tries().attempt(bad):
        assert chosen() == {2}
    assert chosen() == {1, 2}


@pytest.mark.usefixtures("agent")
def test_dropped_lists_free_their_threads() -> None:
    before = set(threading.enumerate())

    for _ in range(20):
        assert shoal.follow("web").instances == []

    deadline = time.monotonic() + 3
    while set(threading.enumerate()) - before:
        assert time.monotonic() < deadline
        time.sleep(0.01)
