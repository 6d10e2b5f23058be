"""The objects of the cluster in memory, and their events."""

from __future__ import annotations

import builtins
import copy
import threading
import time
import uuid
from typing import NamedTuple


class Key(NamedTuple):
    """`resource` is the plural name of the kind in the API; `namespace` is empty for cluster-wide objects."""

    resource: str
    namespace: str
    name: str

    @classmethod
    def of(cls, resource: str, value: dict) -> Key:
        return cls(resource, value["metadata"]["namespace"], value["metadata"]["name"])


class Store:
    """Returns copies, so that objects change only through its methods."""

    def __init__(self):
        self._objects: dict[Key, dict] = {}
        self._events: list[tuple[str, Key, dict]] = []
        self._revision = 1
        self.changed = threading.Condition(threading.RLock())

    def get(self, key: Key) -> dict | None:
        with self.changed:
            return copy.deepcopy(self._objects.get(key))

    def __getitem__(self, key: Key) -> dict:
        with self.changed:
            return copy.deepcopy(self._objects[key])

    def list(self, resource: str, namespace: str = "") -> builtins.list[dict]:
        with self.changed:
            return [
                copy.deepcopy(value)
                for key, value in self._objects.items()
                if key.resource == resource and namespace in ("", key.namespace)
            ]

    def put(self, key: Key, value: dict) -> dict:
        """Creates or replaces the object, and returns what is stored."""
        with self.changed:
            before = self._objects.get(key)
            value = copy.deepcopy(value)
            meta = value.setdefault("metadata", {})
            self._revision += 1
            meta["resourceVersion"] = str(self._revision)
            if before is None:
                meta["uid"] = str(uuid.uuid4())
                meta["generation"] = 1
                meta["creationTimestamp"] = _now()
            else:
                kept = before["metadata"]
                meta["uid"], meta["creationTimestamp"] = kept["uid"], kept["creationTimestamp"]
                meta["generation"] = kept["generation"] + (before.get("spec") != value.get("spec"))
            self._objects[key] = value
            self._tell("ADDED" if before is None else "MODIFIED", key, value)
            return copy.deepcopy(value)

    def set_status(self, key: Key, status: dict) -> None:
        with self.changed:
            value = self._objects.get(key)
            if value is not None and value.get("status") != status:
                self.put(key, {**value, "status": status})

    def delete(self, key: Key) -> None:
        """Marks pods and volume claims as deleted; removes them once the pod has exited or no pod uses the claim."""
        with self.changed:
            value = self._objects.get(key)
            if value is not None and key.resource in ("pods", "persistentvolumeclaims"):
                meta = value["metadata"] | {"deletionTimestamp": _now()}
                self.put(key, {**value, "metadata": meta})
            else:
                self.remove(key)

    def remove(self, key: Key) -> None:
        with self.changed:
            value = self._objects.pop(key, None)
            if value is not None:
                self._tell("DELETED", key, value)

    def revision(self) -> int:
        with self.changed:
            return self._revision

    def events(self, since: int) -> tuple[builtins.list[tuple[str, Key, dict]], int]:
        """The events after the first `since`, and their total number."""
        with self.changed:
            return self._events[since:], len(self._events)

    def _tell(self, what: str, key: Key, value: dict) -> None:
        self._events.append((what, key, copy.deepcopy(value)))
        self.changed.notify_all()


def _now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
