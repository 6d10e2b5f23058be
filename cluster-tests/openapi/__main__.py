"""Generates clients from a running node's OpenAPI document, and calls the node with them. scripts/test openapi starts it.

    TOOLS/openapi/bin/python cluster-tests/openapi BINARY TOOLS

Two Python clients and a Go client each call every read route, and must decode each response without loss. The TypeScript
client is only compiled.
"""

import json
import sys
import tempfile
from pathlib import Path
from typing import Any

import data
import reads
from clients import Client, GoClient, OpenApiGeneratorPython, OpenApiPythonClient
from generators import Generators
from node import Node, wait_for


def without_nulls(value: Any) -> Any:
    """Generated models do not all distinguish a null field from an absent one."""
    if isinstance(value, dict):
        return {key: without_nulls(field) for key, field in value.items() if field is not None}
    if isinstance(value, list):
        return [without_nulls(item) for item in value]
    return value


def check(client: Client, call: reads.Call) -> str | None:
    """Returns what is wrong with the client's result, if anything."""
    reply = client.call(call)
    if reply.status != call.status:
        return f"expected status {call.status}, got {reply.status}: {reply.body!r}"
    if not call.returns_json:
        return None if reply.decoded else "the response was decoded as empty"
    if without_nulls(reply.decoded) != without_nulls(json.loads(reply.body)):
        return f"{reply.body!r} was decoded as {reply.decoded}"
    return None


def exercise(client: Client, calls: list[reads.Call], node: Node) -> int:
    """Prints each failed call, and returns their number."""
    name = type(client).__name__
    failures = 0
    for call in calls:
        try:
            problem = check(client, call)
        except Exception as error:  # noqa: BLE001 - generated code can raise anything
            problem = repr(error)
        if problem:
            print(f"{name}: {call.operation} {call.query}: {problem}")
            failures += 1
    client.write(name)
    retained = node.request("GET", f"/api/v1/retained?filter={name}/%23")
    topics = sorted(message["topic"] for message in retained["messages"])
    if topics != [f"{name}/batch", f"{name}/single"]:
        print(f"{name}: its writes left the retained messages {topics}")
        failures += 1
    print(f"{name}: {len(calls)} reads and 3 writes, {failures} failed", flush=True)
    return failures


def main() -> None:
    binary, tools = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory(prefix="rookery-openapi-") as directory, Node(binary, Path(directory)) as node:
        document = node.request("GET", "/api/v1/openapi.json")
        generators = Generators(tools, Path(directory), document)
        generators.typescript()
        print("The TypeScript client compiles", flush=True)
        clients: list[Client] = [
            OpenApiPythonClient(generators.openapi_python_client(), node),
            OpenApiGeneratorPython(generators.python(), node),
            GoClient(generators.go(), node),
        ]
        with data.populated(node) as fixture:
            calls = reads.calls(document, fixture, node.token)
            wait_for(lambda: reads.without_data(calls, node), "these reads return no data; add some in data.py")
            failures = sum(exercise(client, calls, node) for client in clients)
    sys.exit(1 if failures else 0)


main()
