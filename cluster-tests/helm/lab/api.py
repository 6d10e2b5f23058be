"""The part of the Kubernetes API that Helm and kubectl use, over plain HTTP."""

import base64
import json
import re
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlparse

import yaml

from . import discovery, protobuf, resources, rules
from .resources import Resource
from .store import Key, Store


class Refusal(Exception):
    """An error response: status, reason of Kubernetes, message."""

    def __init__(self, status: int, reason: str, message: str):
        super().__init__(message)
        self.status, self.reason, self.message = status, reason, message


class ApiServer(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, address: tuple[str, int], store: Store, version: str):
        super().__init__(address, _Handler)
        self.store = store
        # The version of Kubernetes, such as 1.33.
        self.version = version


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: ApiServer

    def log_message(self, format, *args):
        pass

    def _handle(self):
        url = urlparse(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        try:
            discovered = discovery.answer(url.path, self.server.version)
            if discovered is not None:
                self._answer(200, discovered)
                return
            resource, key = _locate(url.path)
            if query.get("watch") in ("1", "true"):
                self._watch(resource, key.namespace, query)
                return
            self._answer(*self._act(resource, key, query, body))
        except Refusal as refusal:
            self._answer(refusal.status, {
                "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": refusal.status,
                "reason": refusal.reason, "message": refusal.message,
            })

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _handle

    def _answer(self, status: int, content: dict):
        text = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def _act(self, resource: Resource, key: Key, query: dict, body: bytes) -> tuple[int, dict]:
        store = self.server.store
        if self.command == "GET" and not key.name:
            items = [o for o in store.list(key.resource, key.namespace) if _selected(o, query)]
            meta = {"resourceVersion": str(store.revision())}
            return 200, {
                "kind": f"{resource.kind}List", "apiVersion": resource.group_version, "metadata": meta,
                "items": items,
            }
        before = store.get(key)
        if before is None and key.name and not self._may_create():
            raise Refusal(404, "NotFound", f'{key.resource} "{key.name}" not found')
        if self.command == "GET" and before is not None:
            return 200, before
        if self.command == "DELETE":
            store.delete(key)
            return 200, {"kind": "Status", "apiVersion": "v1", "status": "Success"}
        value = self._content(resource, key, before, body)
        key = key._replace(name=value["metadata"]["name"])
        if self.command == "POST" and store.get(key) is not None:
            raise Refusal(409, "AlreadyExists", f'{key.resource} "{key.name}" already exists')
        problem = rules.problem(value, self.server.version, before)
        if problem:
            raise Refusal(422, "Invalid", f'{resource.kind} "{key.name}" is invalid: {problem}')
        if "dryRun" not in query:
            value = store.put(key, value)
        return 201 if before is None else 200, value

    def _may_create(self) -> bool:
        return "apply-patch" in self.headers.get("Content-Type", "")

    def _content(self, resource: Resource, key: Key, before: dict | None, body: bytes) -> dict:
        """The object to store."""
        kind = self.headers.get("Content-Type", "")
        if "protobuf" in kind:
            value = protobuf.secret(body)
        else:
            value = yaml.load(body, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        if before is not None and self.command == "PATCH":
            if "apply-patch" in kind:
                # There is one field manager: fields that it no longer sends are removed.
                value["metadata"] = _merged(before["metadata"], value["metadata"])
                value |= {"status": before["status"]} if "status" in before else {}
            else:
                value = _merged(before, value)
        value |= {"kind": resource.kind, "apiVersion": resource.group_version}
        if resource.namespaced:
            value["metadata"]["namespace"] = key.namespace
        if "stringData" in value:
            texts = value.pop("stringData").items()
            value.setdefault("data", {}).update({k: base64.b64encode(v.encode()).decode() for k, v in texts})
        return value

    def _watch(self, resource: Resource, namespace: str, query: dict):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self.close_connection = True

        def send(what: str, value: dict):
            text = json.dumps({"type": what, "object": value}).encode() + b"\n"
            self.wfile.write(b"%x\r\n%s\r\n" % (len(text), text))
            self.wfile.flush()

        store = self.server.store
        with store.changed:
            revision, (_, seen) = store.revision(), store.events(0)
            present = store.list(resource.plural, namespace)
        try:
            if query.get("sendInitialEvents") == "true" or query.get("resourceVersion", "0") == "0":
                for value in present:
                    if _selected(value, query):
                        send("ADDED", value)
            if query.get("sendInitialEvents") == "true":
                end = {"k8s.io/initial-events-end": "true"}
                meta = {"resourceVersion": str(revision), "annotations": end}
                send("BOOKMARK", {
                    "kind": resource.kind, "apiVersion": resource.group_version, "metadata": meta,
                })
            while True:
                with store.changed:
                    if not store.events(seen)[0]:
                        store.changed.wait(timeout=60)
                    events, seen = store.events(seen)
                for what, key, value in events:
                    here = key.resource == resource.plural and namespace in ("", key.namespace)
                    if here and _selected(value, query):
                        send(what, value)
        except OSError:
            pass  # The client has closed the connection.


# Group and version, namespace, resource, name.
PATH = re.compile(r"/api(?:/(v1)|s/([^/]+/[^/]+))(?:/namespaces/([^/]+)(?=/.))?/([^/]+)(?:/([^/]+))?(?:/status)?")


def _locate(path: str) -> tuple[Resource, Key]:
    """The resource and object that a path refers to; the name is empty for a list."""
    match = PATH.fullmatch(path)
    resource = match and resources.find(match[1] or match[2], match[4])
    if not match or not resource:
        raise Refusal(404, "NotFound", f"no resource at {path}")
    return resource, Key(resource.plural, match[3] or "", match[5] or "")


def _merged(old, new):
    """A merge patch: objects are merged, null removes."""
    if not isinstance(old, dict) or not isinstance(new, dict):
        return new
    merged = {**old, **{key: _merged(old.get(key), value) for key, value in new.items()}}
    return {key: value for key, value in merged.items() if value is not None}


def _selected(value: dict, query: dict) -> bool:
    """Whether the object matches the selectors of a list or watch."""
    labels = value["metadata"].get("labels") or {}
    for term in filter(None, query.get("labelSelector", "").split(",")):
        ((name, unequal, text),) = re.findall(r"^([^=!]+)(!?)=+(.*)$", term)
        if (labels.get(name) == text) == bool(unequal):
            return False
    fields = query.get("fieldSelector", "")
    return not fields or fields == f"metadata.name={value['metadata']['name']}"
