"""The calls to make: every GET route of the document, every kind of event, and some errors."""

import re
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import quote, urlencode

from data import Fixture
from node import Node

QUERIES: dict[str, dict[str, str | int]] = {"watchCluster": {"events": 1}}
# Without an archive, this route only has an error.
STATUSES = {"getFailoverReadiness": 409}
# These have only empty lists on a healthy node without an archive.
WITHOUT_ITEMS = {"getArchive", "getHealth", "getLiveness", "getReadiness", "getStartup"}


@dataclass
class Call:
    operation: str
    path: str
    token: str
    arguments: list[str | int]
    query: dict[str, str | int] = field(default_factory=dict)
    status: int = 200
    returns_json: bool = True


def _path_arguments(path: str, fixture: Fixture) -> list[str | int]:
    """Looks up each parameter by the segment before it."""
    values: dict[str, str | int] = {
        "clients": "door/1",
        "dead-letters": fixture.dead_letter_id,
        "delayed": fixture.delayed_id,
        "flows": "copy",
        "groups": "team",
        "jobs": fixture.job_id,
        "nodes": "n1",
        "queues": "resize",
        "retained": "door/state",
        "schemas": "m",
        "streams": "orders",
        "tenants": "acme",
        "traces": "door",
        "users": "ann",
    }
    try:
        return [values[collection] for collection in re.findall(r"([^/]*)/(?=\{)", path)]
    except KeyError:
        raise SystemExit(f"GET {path} is not called: add its arguments to reads.py") from None


def calls(document: Any, fixture: Fixture, token: str) -> list[Call]:
    reads = {}
    for path, methods in document["paths"].items():
        if operation := methods.get("get"):
            name = operation["operationId"]
            arguments = _path_arguments(path, fixture)
            returns_json = "application/json" in operation["responses"]["200"]["content"]
            reads[name] = Call(
                name, path, token, arguments, QUERIES.get(name, {}), STATUSES.get(name, 200), returns_json
            )
    kinds = document["components"]["schemas"]["EventKind"]["enum"]
    return [
        *reads.values(),
        *(replace(reads["listEvents"], query={"kind": kind}) for kind in kinds),
        replace(reads["getHistory"], query={"range_s": 0}, status=400),
        replace(reads["listClients"], token="wrong", status=401),
        replace(reads["listApiKeys"], token=fixture.viewer_key, status=403),
        replace(reads["getStream"], arguments=["missing"], status=404),
    ]


def without_data(all_calls: list[Call], node: Node) -> list[str]:
    """The listings that are empty, and so would not show whether a client can decode their items."""
    empty = []
    for call in all_calls:
        if call.status != 200 or not call.returns_json or call.operation in WITHOUT_ITEMS:
            continue
        path = re.sub(r"\{\w+\}", "{}", call.path).format(*(quote(str(it), safe="") for it in call.arguments))
        body = node.request("GET", f"{path}?{urlencode(call.query)}")
        values = body.values() if isinstance(body, dict) else [body]
        lists = [value for value in values if isinstance(value, list)]
        if lists and not any(lists):
            empty.append(f"{call.operation} {call.query}")
    return empty
