"""Checks with `rookery config check` that nodes would start with the configurations that the chart generates."""

import os
import subprocess
from pathlib import Path

import chart
from harness.commands import self_signed_certificate


def problems(binary: str, folder: Path) -> list[str]:
    """`folder` gets the files that the configurations refer to."""
    make_secrets(folder)
    found = []
    for name, values in chart.values_files().items():
        objects = {(value["kind"], value["metadata"]["name"]): value for value in chart.render(values)}
        config = folder / "rookery.toml"
        config.write_text(objects["ConfigMap", "rookery"]["data"]["rookery.toml"])
        container, *_ = objects["StatefulSet", "rookery"]["spec"]["template"]["spec"]["containers"]
        checked = subprocess.run(
            [binary, "config", "check", "--config", config], env=environment(container, folder),
            capture_output=True, text=True, check=False,
        )
        if checked.returncode:
            found.append(f"{name}: {checked.stderr}")
    return found


def environment(container: dict, folder: Path) -> dict[str, str]:
    """The environment of the first pod, with the paths of its volumes replaced by the folder."""
    texts = {entry["name"]: entry.get("value", "rookery-0") for entry in container["env"]}
    places = {mount["mountPath"]: str(folder) for mount in container["volumeMounts"]}
    for place, here in places.items():
        texts = {name: text.replace(place, here) for name, text in texts.items()}
    return {name: text.replace("$(ROOKERY__NODE__NAME)", "rookery-0") for name, text in texts.items()}


def make_secrets(folder: Path) -> None:
    for name in ("join-secret", "api-token", "metrics-token"):
        (folder / name).write_text(os.urandom(24).hex())
    self_signed_certificate(folder, "rookery")
