"""Runs on a host: writes through pg.service.consul every 50 ms, with a new connection each time.

Prints one line of JSON for each attempt: when it began, the instances that the local agent saw passing just before, the
server that it reached, and whether the write was committed.
"""

import json
import os
import threading
import time
import urllib.request
from contextlib import closing, suppress
from http.client import HTTPException

import psycopg2  # type: ignore[import-untyped]

PAUSE_S = 0.05


def passing_addresses() -> list[str] | None:
    """The instances that pass by their own checks and their agent's state. None if the agent does not say."""
    try:
        with urllib.request.urlopen("http://127.0.0.1:8500/v1/health/service/pg?stale", timeout=2) as response:
            entries = json.load(response)
    except (OSError, HTTPException, ValueError):
        return None
    return [
        entry["Node"]["Address"]
        for entry in entries
        if all(check["Status"] == "passing" or check["Name"] == "Single writer" for check in entry["Checks"])
    ]


def attempt() -> None:
    """One write."""
    result = {"at": time.time(), "passing": passing_addresses(), "reached": None, "committed": False}
    target = "host=pg.service.consul dbname=postgres user=app password=app sslmode=disable connect_timeout=2"
    with suppress(psycopg2.Error), closing(psycopg2.connect(target)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute("SELECT host(inet_server_addr())")
        result["reached"] = cursor.fetchone()[0]
        cursor.execute("INSERT INTO writes VALUES (now())")
        result["committed"] = True
    os.write(1, (json.dumps(result) + "\n").encode())


while True:
    threading.Thread(target=attempt, daemon=True).start()
    time.sleep(PAUSE_S)
