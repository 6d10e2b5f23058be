"""Renders and lints the chart with the Helm CLI, without a cluster."""

import json
import subprocess
from functools import cache
from pathlib import Path

import yaml

CHART = Path(__file__).parents[2] / "helm"
# The executables of Helm 4 and Helm 3.
HELMS = ("helm", "helm3")


class Refused(Exception):
    """Helm refused to render the chart."""


def render(values: dict, path: Path = CHART, helm: str = "helm") -> list[dict]:
    """Returns all objects, including hooks, sorted by kind and name. Raises `Refused`."""
    done = _helm(json.dumps(values), helm, "template", "rookery", str(path))
    if done.returncode:
        raise Refused(done.stderr)
    objects = [value for value in yaml.load_all(done.stdout, yaml.CSafeLoader) if value]
    return sorted(objects, key=lambda value: (value["kind"], value["metadata"]["name"]))


def lint(values: dict, helm: str) -> str | None:
    """Returns the output of `helm lint` if it has warnings or errors."""
    done = _helm(json.dumps(values), helm, "lint", "--strict", str(CHART))
    return done.stdout + done.stderr if done.returncode else None


def values_files() -> dict[str, dict]:
    """The values to test the chart with, by name."""
    files = sorted((CHART / "ci").glob("*.yaml"))
    return {"defaults": {}} | {file.stem: yaml.safe_load(file.read_text()) for file in files}


@cache
def _helm(values: str, *command: str) -> subprocess.CompletedProcess[str]:
    # Without a cluster, each build of Helm assumes another version, and Chart.yaml may not allow it.
    options = ["--namespace=mqtt", "--kube-version=1.34.0", "--values=-"]
    return subprocess.run([*command, *options], input=values, capture_output=True, text=True, check=False)
