"""A simulated Kubernetes cluster on one machine."""

import logging
import threading
import time
from pathlib import Path

from . import dns, image, network
from .api import ApiServer
from .controllers import Controllers
from .kubelet import Kubelet
from .pod import Pod
from .store import Key, Store
from .volumes import Volumes

API = ("127.0.0.1", 8001)
STEP_S = 0.1

log = logging.getLogger("lab")


class Cluster:
    """Its threads and processes end with this process, which must be the first one in its own PID, mount and network
    namespaces (scripts/test-helm takes care of that)."""

    def __init__(self, folder: Path, binary: str, version: str):
        self.store = Store()
        self.kubeconfig = folder / "kubeconfig"
        volumes = Volumes(self.store, folder / "volumes")
        self.kubelet = Kubelet(self.store, volumes, image.rookery(binary), folder / "pods")
        self._controllers = Controllers(self.store, volumes)
        self._version = version

    def start(self) -> None:
        network.start()
        self.kubeconfig.write_text(KUBECONFIG.format(url="http://{}:{}".format(*API)))
        server = ApiServer(API, self.store, self._version)
        for task in (server.serve_forever, lambda: dns.serve(network.GATEWAY, self.store), self._tend):
            threading.Thread(target=task, daemon=True).start()

    def pod(self, namespace: str, name: str) -> Pod:
        return self.kubelet.pod(Key("pods", namespace, name))

    def lose_machine(self, namespace: str, pod: str) -> None:
        """Destroys the machine of this pod."""
        self.kubelet.lose_machine(Key("pods", namespace, pod))

    def _tend(self) -> None:
        while True:
            try:
                self._controllers.step()
                self.kubelet.step()
            except Exception:
                log.exception("error in the lab")
            time.sleep(STEP_S)


KUBECONFIG = """\
apiVersion: v1
kind: Config
current-context: lab
clusters: [{{name: lab, cluster: {{server: "{url}"}}}}]
users: [{{name: lab, user: {{}}}}]
contexts: [{{name: lab, context: {{cluster: lab, user: lab}}}}]
"""
