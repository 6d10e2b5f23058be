"""The container image according to packaging/Dockerfile, with a local binary."""

import json
import re
import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

PACKAGING = Path(__file__).parents[3] / "packaging"


@dataclass
class Image:
    # Paths in the image, and the local files that appear there.
    files: dict[str, str]
    entrypoint: list[str]
    command: list[str]
    env: dict[str, str]
    workdir: str

    def with_files(self, files: dict[str, str]) -> "Image":
        return replace(self, files=self.files | files)


def rookery(binary: str) -> Image:
    text = (PACKAGING / "Dockerfile").read_text()

    def said(instruction: str) -> str:
        return re.findall(rf"^{instruction} (.*)$", text, re.MULTILINE)[0]

    entrypoint = json.loads(said("ENTRYPOINT"))
    files = {f"/etc/{name}": str(PACKAGING / "image" / name) for name in ("passwd", "group")}
    name, _, value = said("ENV").partition("=")
    return Image(
        files={entrypoint[0]: binary, **files, **_libraries(binary)},
        entrypoint=entrypoint,
        command=json.loads(said("CMD")),
        env={name: value},
        workdir=said("WORKDIR"),
    )


def _libraries(binary: str) -> dict[str, str]:
    """The libraries of a test build. A release is static and needs none."""
    linked = subprocess.run(["ldd", binary], capture_output=True, text=True, check=False).stdout
    return {path: path for path in re.findall(r"(/\S+) \(0x", linked)}
