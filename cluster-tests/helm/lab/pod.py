"""Runs one pod from start to end, as the kubelet does."""

import logging
import re
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from . import network
from .image import Image
from .runtime import Container
from .store import Key, Store
from .volumes import Volumes

# Startup and readiness are probed more often than the pod asks for, so that tests are quick.
LOOK_S = 0.2
# Time between two starts of a failing container: the first, and the longest.
BACKOFF_S, BACKOFF_MAX_S = 0.5, 5.0
# The number of zones. The pods of a StatefulSet are in one after another.
ZONES = 3
ZONE = "topology.kubernetes.io/zone"
# Probes accept any certificate.
CREDULOUS = ssl._create_unverified_context()

log = logging.getLogger("lab")


class Pod(threading.Thread):
    """If a pod has several containers, only the first one runs."""

    def __init__(self, value: dict, store: Store, volumes: Volumes, image: Image, folder: Path):
        meta = value["metadata"]
        super().__init__(name=meta["name"], daemon=True)
        self.key = Key("pods", meta["namespace"], meta["name"])
        self.folder = folder
        self.address = ""
        # The current container, or the last one. It is there once the pod is running.
        self.container: Container
        self.restarts = 0
        self.is_ready = False
        self._value = value
        self._spec = value["spec"]
        self._store = store
        self._volumes = volumes
        self._image = image
        self._network = ""
        self._ending = threading.Event()
        self._is_lost = False

    def end(self) -> None:
        """Stops the pod gracefully."""
        self._ending.set()

    def lose(self) -> None:
        """Destroys its machine. Nothing reports the end of the pod, so its object stays until removed by force."""
        self._is_lost = True
        self.container.send(signal.SIGKILL)

    def run(self) -> None:
        self._network, self.address = network.add_pod()
        try:
            if all(self._complete(spec) for spec in self._spec.get("initContainers", [])):
                self._run_main(self._spec["containers"][0])
            else:
                self._report("Failed")
        except Exception:
            log.exception("%s cannot run", self.name)
            self._report("Failed")
        network.remove_pod(self._network)
        self._ending.wait()
        if self._is_there() and not self._is_lost:
            self._store.remove(self.key)

    def _run_main(self, spec: dict) -> None:
        policy = self._spec.get("restartPolicy", "Always")
        if policy != "Always":
            while not (succeeded := self._complete(spec)) and policy == "OnFailure":
                self.restarts += 1
                if self._ending.wait(self._backoff_s()):
                    break
            self._report("Succeeded" if succeeded else "Failed")
            return
        while True:
            self._start(spec)
            self._watch(spec)
            if self._is_lost:
                self._set_ready(False)
                return
            if self._ending.is_set():
                self._stop(spec)
                return
            self.restarts += 1
            log.info("%s exited with %s", self.name, self.container.exit_code())
            self._set_ready(False)
            if self._ending.wait(self._backoff_s()):
                return

    def _backoff_s(self) -> float:
        return min(BACKOFF_S * 2 ** (self.restarts - 1), BACKOFF_MAX_S)

    def _start(self, spec: dict) -> None:
        settings = self._spec.get("securityContext", {}) | spec.get("securityContext", {})
        self.container = Container(
            self.folder, self._image, spec, settings, self._environment(spec),
            self._volumes.mounts(self._value, spec), self._network, self.name,
        )
        self._report("Running")

    def _complete(self, spec: dict) -> bool:
        """Runs a container until it exits; returns whether it succeeded."""
        self._start(spec)
        while self.container.exit_code() is None:
            if self._ending.wait(LOOK_S):
                self.container.send(signal.SIGKILL)
        return self.container.exit_code() == 0

    def _watch(self, spec: dict) -> None:
        """Probes the container until it exits or the pod must stop."""
        started, misses, next_look = False, 0, 0.0
        liveness = spec.get("livenessProbe")
        while self.container.exit_code() is None and not self._ending.wait(LOOK_S):
            if not started:
                started = self._passes(spec, "startupProbe")
                continue
            self._set_ready(self._passes(spec, "readinessProbe"))
            if liveness and time.monotonic() >= next_look:
                misses = 0 if self._passes(spec, "livenessProbe") else misses + 1
                next_look = time.monotonic() + liveness.get("periodSeconds", 10)
                if misses >= liveness.get("failureThreshold", 3):
                    log.warning("%s fails its liveness probe: killing it", self.name)
                    self.container.send(signal.SIGKILL)

    def _stop(self, spec: dict) -> None:
        self._set_ready(False)
        deadline = time.monotonic() + self._spec.get("terminationGracePeriodSeconds", 30)
        hook = spec.get("lifecycle", {}).get("preStop", {}).get("exec")
        try:
            if hook and self.container.exit_code() is None:
                done = self.container.execute(hook["command"], deadline - time.monotonic())
                if done.returncode:
                    log.warning("%s: preStop failed with %s: %s", self.name, done.returncode, done.stderr.strip())
            self.container.send(signal.SIGTERM)
            code = self.container.wait(max(0.0, deadline - time.monotonic()))
            log.info("%s stopped with %s", self.name, code)
        except subprocess.TimeoutExpired:
            log.warning("%s did not stop in time: killing it", self.name)
            self.container.send(signal.SIGKILL)
            self.container.wait()

    def _passes(self, spec: dict, probe: str) -> bool:
        request = spec.get(probe, {}).get("httpGet")
        if not request:
            return True
        port = next(p["containerPort"] for p in spec["ports"] if request["port"] in (p["name"], p["containerPort"]))
        url = f"{request.get('scheme', 'HTTP').lower()}://{self.address}:{port}{request['path']}"
        try:
            with urllib.request.urlopen(url, timeout=spec[probe].get("timeoutSeconds", 1), context=CREDULOUS):
                return True
        except OSError:
            return False

    def _environment(self, spec: dict) -> dict[str, str]:
        fields = {"metadata.name": self.name, "metadata.namespace": self.key.namespace, "status.podIP": self.address}
        fields |= {f"metadata.labels['{name}']": value for name, value in self._labels().items()}
        env: dict[str, str] = {}
        for entry in spec.get("env", []):
            if "valueFrom" in entry:
                env[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                text = entry.get("value", "")
                env[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda match: env.get(match[1], match[0]), text)
        return env

    def _labels(self) -> dict[str, str]:
        """The pod's labels with the zone of its machine, as in Kubernetes 1.35 and later."""
        ordinal = re.search(r"-(\d+)$", self.name)
        zone = {ZONE: f"zone-{int(ordinal[1]) % ZONES}"} if ordinal else {}
        return zone | self._value["metadata"].get("labels", {})

    def _set_ready(self, is_ready: bool) -> None:
        if is_ready != self.is_ready:
            log.info("%s is %s", self.name, "ready" if is_ready else "not ready")
            self.is_ready = is_ready
        self._report("Running")

    def _is_there(self) -> bool:
        """Whether the pod's object still exists. Another pod may have taken its name."""
        value = self._store.get(self.key)
        return value is not None and value["metadata"]["uid"] == self._value["metadata"]["uid"]

    def _report(self, phase: str) -> None:
        if not self._is_there():
            return
        self._store.set_status(self.key, {
            "phase": phase,
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(self.is_ready and phase == "Running")}],
            "containerStatuses": [{
                "name": self._spec["containers"][0]["name"], "ready": self.is_ready, "restartCount": self.restarts,
                "image": self._spec["containers"][0]["image"], "imageID": "",
            }],
        })
