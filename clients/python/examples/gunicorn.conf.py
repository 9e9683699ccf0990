"""Registers a gunicorn server as `web` for as long as one of its workers has loaded the application."""

from typing import Any

import shoal


def post_worker_init(worker: Any) -> None:
    """Hold the instance. All workers share it, so replacing one of them does not interrupt it."""
    worker.registration = shoal.register("web", port=worker.sockets[0].getsockname()[1])


def worker_exit(_server: object, worker: Any) -> None:
    """Release the instance. gunicorn also calls this for a worker that has failed to start."""
    if hasattr(worker, "registration"):
        worker.registration.close()
