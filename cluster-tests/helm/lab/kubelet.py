"""Runs the pods of the store."""

from pathlib import Path

from .image import Image
from .network import GATEWAY
from .pod import Pod
from .store import Key, Store
from .volumes import Volumes


class Kubelet:
    def __init__(self, store: Store, volumes: Volumes, image: Image, folder: Path):
        self._store = store
        self._volumes = volumes
        self._image = image
        self._folder = folder
        # By uid: a pod that replaces another has the same name but another uid.
        self._pods: dict[str, Pod] = {}

    def step(self) -> None:
        """Starts new pods and stops deleted ones."""
        values = {value["metadata"]["uid"]: value for value in self._store.list("pods")}
        for uid, value in values.items():
            if uid not in self._pods and self._volumes.are_there(value):
                self._pods[uid] = self._run(value)
            elif uid not in self._pods and "deletionTimestamp" in value["metadata"]:
                self._store.remove(Key.of("pods", value))
        for uid, pod in self._pods.items():
            if uid not in values or "deletionTimestamp" in values[uid]["metadata"]:
                pod.end()

    def pod(self, key: Key) -> Pod:
        """Raises `KeyError` unless the pod was started."""
        return self._pods[self._store[key]["metadata"]["uid"]]

    def successor(self, before: Pod) -> Pod | None:
        """The pod that was started in the place of a deleted one."""
        try:
            pod = self.pod(before.key)
        except KeyError:
            return None
        return None if pod is before else pod

    def lose_machine(self, key: Key) -> None:
        """Destroys the machine of a pod, with the pod's disk. No other pod runs there."""
        self.pod(key).lose()
        self._volumes.lose(self._store[key])

    def _run(self, value: dict) -> Pod:
        meta = value["metadata"]
        folder = self._folder / meta["name"]
        # These files about the cluster's name server are added to the image.
        etc = folder / "etc"
        etc.mkdir(parents=True, exist_ok=True)
        domains = f"{meta['namespace']}.svc.cluster.local svc.cluster.local cluster.local"
        resolver = etc / "resolv.conf"
        resolver.write_text(f"nameserver {GATEWAY}\nsearch {domains}\noptions ndots:5\n")
        hosts = etc / "hosts"
        hosts.write_text("127.0.0.1 localhost\n")
        image = self._image.with_files({"/etc/resolv.conf": str(resolver), "/etc/hosts": str(hosts)})
        pod = Pod(value, self._store, self._volumes, image, folder)
        pod.start()
        return pod
