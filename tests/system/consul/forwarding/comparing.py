"""What may differ between the client agent and Shoal. The pages in docs/consul state each rule."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import replace
from typing import Any

from .cluster import ACCESSORS, SECRETS
from .exchange import Request, Response

FIXED_IDS = {*SECRETS.values(), *ACCESSORS.values()}
HEADERS = ("allow", "location", "x-consul-knownleader", "x-consul-effective-consistency")
SESSION_HINT = ". The session would belong to a Consul server"


def with_current_redirect(response: Response) -> Response:
    """Consul's response as it is since Go 1.26, which redirects with 307. The Consul of these tests is older."""
    if response.status != 301:
        return response
    return replace(response, status=307, body=response.body.replace("Moved Permanently", "Temporary Redirect"))


def outcome(response: Response, changed: dict[str, Any]) -> dict[str, Any]:
    """Everything that has to agree."""
    # Each RPC hop adds the prefix, so it depends on which server leads.
    text = response.body.replace("rpc error making call: ", "").partition(SESSION_HINT)[0]
    # This message quotes the query string, from which Shoal has moved the token to a header.
    text = re.sub(r"^(Conflicting flags):.*", r"\1", text)
    body: Any = text
    with suppress(ValueError):
        body = json.loads(text)
    headers = {name: _normalised(response.headers.get(name)) for name in HEADERS}
    headers["has an index"] = "x-consul-index" in response.headers
    return {"status": response.status, "body": _normalised(body), "changed": _normalised(changed), **headers}


def _normalised(value: Any) -> Any:
    """Without generated IDs, indexes, times, and a session's node and checks."""
    if isinstance(value, str):
        value = re.sub(r"(index|cas)=\d+", r"\1=N", value)
        return re.sub(r"\w{8}(-\w{4}){3}-\w{12}", lambda id_: id_[0] if id_[0] in FIXED_IDS else "ID", value)
    if isinstance(value, list):
        items = [_normalised(item) for item in value]
        # Consul sorts these by their generated IDs.
        has_ids = any(isinstance(item, dict) and {"ID", "AccessorID"} & item.keys() for item in items)
        return sorted(items, key=json.dumps) if has_ids else items
    if isinstance(value, dict):
        ignored = {"CreateIndex", "ModifyIndex", "CreateTime"}
        if "Behavior" in value:
            ignored |= {"Node", "Checks", "NodeChecks"}
        return {key: _normalised(item) for key, item in value.items() if key not in ignored}
    return value


def refusal_of_body(request: Request) -> tuple[int, str] | None:
    """The status and the beginning of the response, if Shoal has to refuse this body itself."""
    if request.method != "PUT" or request.path not in ("/v1/session/create", "/v1/txn"):
        return None
    is_transaction = request.path == "/v1/txn"
    try:
        # Like Consul, this ignores what follows the first value.
        body, _ = json.JSONDecoder().raw_decode(request.body or ("" if is_transaction else "{}"))
    except ValueError:
        return 400, "Request decode failed"
    if body is not None and type(body) is not (list if is_transaction else dict):
        return 400, "Request decode failed"
    if is_transaction:
        kinds = {kind.lower() for operation in body or [] for kind, value in operation.items() if value is not None}
        return (501, "Transaction with an operation") if kinds - {"kv"} else None
    fields = {name.lower(): value for name, value in dict(body or {}).items()}
    if not re.fullmatch(r"[1-9]\d*[sh]", fields.get("ttl", "")):
        return 400, "Invalid Session TTL"
    if any(fields.get(name) not in (None, [], ["serfHealth"]) for name in ("checks", "nodechecks")):
        return 400, "Invalid Session"
    return None
