"""The Python libraries. libraries.py describes the arguments and the output."""

import sys
import threading
import time
from collections.abc import Callable
from importlib import import_module

Request = Callable[[], object]


def _redis_py(host: str, port: str) -> Request:
    client = import_module("redis").Redis(host, int(port))
    return lambda: client.get("key")


def _sqlalchemy(host: str, port: str) -> Request:
    sqlalchemy = import_module("sqlalchemy")
    engine = sqlalchemy.create_engine(f"postgresql+psycopg://postgres@{host}:{port}/postgres")

    def query() -> None:
        with engine.connect() as connection:
            connection.execute(sqlalchemy.text("SELECT 1"))

    return query


def _requests(host: str, port: str) -> Request:
    session = import_module("requests").Session()
    return lambda: session.get(f"http://{host}:{port}/").raise_for_status()


LIBRARIES = {"redis-py": _redis_py, "SQLAlchemy": _sqlalchemy, "requests": _requests}


def _work(worker: str, request: Request, tick_s: float) -> None:
    def record(event: str) -> None:
        sys.stdout.write(f"@ {worker} {time.time() * 1000:.0f} {event}\n")

    while True:
        time.sleep(tick_s - time.time() % tick_s)
        record("start")
        try:
            request()
        except Exception as error:
            record(f"error {error!r}")
        else:
            record("ok")


def main() -> None:
    """Starts the workers, which run until the process is killed."""
    workers, tick_ms, *targets = sys.argv[1:]
    for target in targets:
        library, host, port = target.split(",")
        request = LIBRARIES[library](host, port)
        for number in range(int(workers)):
            threading.Thread(target=_work, args=(f"{target} {number}", request, int(tick_ms) / 1000)).start()


if __name__ == "__main__":
    main()
