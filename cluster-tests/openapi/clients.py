"""One interface to the generated clients."""

import base64
import importlib
import inspect
import json
import pkgutil
import re
import subprocess
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple, Protocol

from node import Node
from reads import Call


class Reply(NamedTuple):
    status: int
    body: bytes
    # The client's model of the body, converted back to JSON values.
    decoded: Any


class Client(Protocol):
    def call(self, call: Call) -> Reply: ...

    def write(self, prefix: str) -> None:
        """Retains PREFIX/single in one request and PREFIX/batch and PREFIX/removed in another, then removes the last."""


def _snake_case(name: str) -> str:
    return re.sub(r"[A-Z]", lambda letter: "_" + letter[0].lower(), name)


def _plain(model: Any) -> Any:
    if isinstance(model, list):
        return [_plain(item) for item in model]
    return model.to_dict() if hasattr(model, "to_dict") else model


class OpenApiPythonClient:
    def __init__(self, package: ModuleType, node: Node) -> None:
        self._package = package
        self._node = node
        self._models = importlib.import_module(f"{package.__name__}.models")
        modules = pkgutil.walk_packages(package.__path__, f"{package.__name__}.")
        self._modules = {
            it.name.split(".")[-1]: importlib.import_module(it.name) for it in modules if ".api." in it.name
        }

    def _send(self, function: str, token: str, *arguments: object, **keywords: object) -> Any:
        with self._package.AuthenticatedClient(self._node.url, token) as client:
            return self._modules[function].sync_detailed(*arguments, client=client, **keywords)

    def call(self, call: Call) -> Reply:
        query = {name: self._models.EventKind(value) if name == "kind" else value for name, value in call.query.items()}
        response = self._send(_snake_case(call.operation), call.token, *call.arguments, **query)
        return Reply(response.status_code, response.content, _plain(response.parsed))

    def write(self, prefix: str) -> None:
        single = self._models.PublishRequest(f"{prefix}/single", payload="x", qos=1, retain=True)
        batch = [
            self._models.BatchMessage(f"{prefix}/{it}", payload="x", qos=1, retain=True) for it in ("batch", "removed")
        ]
        self._send("publish", self._node.token, body=single)
        self._send("publish", self._node.token, body=batch)
        self._send("remove_retained", self._node.token, f"{prefix}/removed")


class OpenApiGeneratorPython:
    def __init__(self, package: ModuleType, node: Node) -> None:
        self._package = package
        self._node = node

    def _method(self, name: str, token: str) -> Any:
        client = self._package.ApiClient(self._package.Configuration(self._node.url, access_token=token))
        apis: list[tuple[str, Any]] = inspect.getmembers(self._package.api, inspect.isclass)
        return next(getattr(api(client), name) for _, api in apis if hasattr(api, name))

    def call(self, call: Call) -> Reply:
        method = self._method(f"{_snake_case(call.operation)}_with_http_info", call.token)
        try:
            response = method(*call.arguments, **call.query)
        except self._package.ApiException as error:
            return Reply(error.status, error.body.encode(), _plain(error.data))
        return Reply(response.status_code, response.raw_data, _plain(response.data))

    def write(self, prefix: str) -> None:
        models = self._package
        single = models.PublishRequest(topic=f"{prefix}/single", payload="x", qos=1, retain=True)
        batch = [
            models.BatchMessage(topic=f"{prefix}/{it}", payload="x", qos=1, retain=True) for it in ("batch", "removed")
        ]
        self._method("publish", self._node.token)(models.PublishBody(single))
        self._method("publish", self._node.token)(models.PublishBody(batch))
        self._method("remove_retained", self._node.token)(f"{prefix}/removed")


class GoClient:
    def __init__(self, program: Path, node: Node) -> None:
        self._program = program
        self._node = node

    def _run(self, request: dict[str, object]) -> str:
        command = [str(self._program), self._node.url]
        done = subprocess.run(
            command, input=json.dumps(request), capture_output=True, text=True, timeout=60, check=False
        )
        if done.returncode != 0:
            raise RuntimeError(done.stderr)
        return done.stdout

    def call(self, call: Call) -> Reply:
        reply = json.loads(self._run(vars(call)))
        return Reply(reply["status"], base64.b64decode(reply["body"]), reply["decoded"])

    def write(self, prefix: str) -> None:
        self._run({"token": self._node.token, "writePrefix": prefix})
