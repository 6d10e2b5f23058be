"""The volumes of pods and their content."""

import base64
import os
import shutil
from pathlib import Path

from .store import Key, Store


class Volumes:
    def __init__(self, store: Store, folder: Path):
        self._store = store
        self._claims = folder / "claims"
        self._projected = folder / "projected"
        # Claims whose disks are lost.
        self._lost: set[str] = set()

    def mounts(self, pod: dict, container: dict) -> list[tuple[str, str, bool]]:
        """Source, path in the container, and whether it is read-only."""
        volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", [])}
        return [
            (str(self._source(pod, volumes[mount["name"]])), mount["mountPath"], mount.get("readOnly", False))
            for mount in container.get("volumeMounts", [])
        ]

    def are_there(self, pod: dict) -> bool:
        """Whether the pod's disks exist. A pod whose disks are lost waits for ever."""
        return self._lost.isdisjoint(_claims(pod))

    def lose(self, pod: dict) -> None:
        self._lost.update(_claims(pod))

    def discard(self, claim: str) -> None:
        self._lost.discard(claim)
        shutil.rmtree(self._claims / claim, ignore_errors=True)

    def _source(self, pod: dict, volume: dict) -> Path:
        group = pod["spec"].get("securityContext", {}).get("fsGroup", 0)
        if "persistentVolumeClaim" in volume:
            disk = _folder(self._claims / volume["persistentVolumeClaim"]["claimName"], group)
            # New file systems have this directory, which only root can read.
            (disk / "lost+found").mkdir(mode=0o700, exist_ok=True)
            return disk
        folder = _folder(self._projected / pod["metadata"]["name"] / volume["name"], group)
        if "emptyDir" in volume:
            return folder
        namespace = pod["metadata"]["namespace"]
        if "configMap" in volume:
            source = self._store[Key("configmaps", namespace, volume["configMap"]["name"])]
            files = {name: text.encode() for name, text in source.get("data", {}).items()}
            mode = volume["configMap"].get("defaultMode", 0o644)
        else:
            source = self._store[Key("secrets", namespace, volume["secret"]["secretName"])]
            files = {name: base64.b64decode(text) for name, text in source["data"].items()}
            mode = volume["secret"].get("defaultMode", 0o644)
        for name, content in files.items():
            path = folder / name
            path.write_bytes(content)
            os.chown(path, 0, group)
            path.chmod(mode)
        return folder


def _claims(pod: dict) -> list[str]:
    volumes = pod["spec"].get("volumes", [])
    return [volume["persistentVolumeClaim"]["claimName"] for volume in volumes if "persistentVolumeClaim" in volume]


def _folder(path: Path, group: int) -> Path:
    """Creates a directory like the kubelet: owned by root and fsGroup, writable for both."""
    path.mkdir(parents=True, exist_ok=True)
    os.chown(path, 0, group)
    path.chmod(0o2775)
    return path
