"""Gives a page that uses kubectl or helm its own Kubernetes (cluster-tests/helm/kube)."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import page
from machine import CHECKOUT, Machines

KUBE = CHECKOUT / "cluster-tests/helm/kube"
# The exit code of `kube check` if nothing that can be installed would help.
UNSUPPORTED_HOST = 1
COMMAND = re.compile(r"^(kubectl|helm) ", re.MULTILINE)
# The names under which pages expect the image.
IMAGES = ["rookery:0.4.0", "registry.example.org/rookery:0.4.0"]
# The network of the API server.
NETWORK = "10.200.0.0/24"


def is_needed(steps: list[page.Step]) -> bool:
    return any(isinstance(step, page.Commands) and COMMAND.search(step.text) for step in steps)


def clients() -> list[Path]:
    return [Path(os.environ["ROOKERY_TEST_TOOLS"], "kubernetes/bin", name).absolute() for name in ("kubectl", "helm")]


def obstacle() -> page.Skip | None:
    """Why Kubernetes cannot run here."""
    checked = subprocess.run([KUBE, "check"], capture_output=True, text=True, check=False)
    if checked.returncode:
        reason = f"Kubernetes {checked.stderr.strip().removeprefix('kube: ')}"
        return page.Skip(reason, unsupported_host=checked.returncode == UNSUPPORTED_HOST)
    if not all(path.exists() for path in clients()):
        return page.Skip("needs `scripts/test-tools kubernetes`", unsupported_host=False)
    return None


@contextmanager
def running(machines: Machines, binary: Path) -> Iterator[None]:
    """The reader's own machine gets a kubeconfig, and the chart in helm/."""
    # Machines see this folder, so that bin/lose-volume can remove a volume.
    folder = machines.home("kubernetes")
    environment = os.environ | {"KUBE_DIR": str(folder), "KUBE_DNS_TTL": "1"}

    def kube(*arguments: str | Path) -> str:
        return subprocess.check_output([KUBE, *arguments], env=environment, text=True)

    try:
        kube("up")
        for image in IMAGES:
            kube("rookery", binary, image)
        machines.add_router(int((folder / "pid").read_text()), NETWORK)
        home = machines.home("")
        (home / ".kube").mkdir()
        (home / ".kube/config").touch(0o600)
        (home / ".kube/config").write_text(kube("run", "kubectl", "config", "view", "--flatten"))
        (home / "helm").symlink_to("rookery/helm")
        yield
    finally:
        kube("down")
