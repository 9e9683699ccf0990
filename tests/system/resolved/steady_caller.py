"""Calls URLs in turn until the file `stop` appears, and then prints the outcome as JSON.

Each call has its own lookup and connection, and is never retried. Another connection per URL stays open throughout.

    python3 steady_caller.py URL...
"""

import json
import sys
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import urlsplit


def call(connection: HTTPConnection) -> str | None:
    """Returns the error, if any."""
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        response.read()
    except (OSError, HTTPException) as error:
        return f"{connection.host}: {error!r}"
    if response.status != 200 or response.will_close:
        return f"{connection.host}: status {response.status}, or the connection is not kept"
    return None


def main() -> None:
    """Creates the file `calling` after the first round."""
    hosts = [urlsplit(url).netloc for url in sys.argv[1:]]
    kept = [HTTPConnection(host, timeout=10) for host in hosts]
    outcomes = []
    is_last = False
    while not is_last:
        is_last = Path("stop").exists()
        for host, connection in zip(hosts, kept, strict=True):
            fresh = HTTPConnection(host, timeout=10)
            outcomes += [call(fresh), call(connection)]
            fresh.close()
        Path("calling").touch()
    print(json.dumps({"calls": len(outcomes), "failures": [error for error in outcomes if error]}))


if __name__ == "__main__":
    main()
