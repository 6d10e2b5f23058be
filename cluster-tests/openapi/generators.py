"""Runs the generators with the options that docs/reference/api.md gives, and builds their output."""

import importlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import ModuleType

HERE = Path(__file__).parent


class Generators:
    def __init__(self, tools: Path, directory: Path, document: object) -> None:
        self._tools = tools / "openapi"
        self._directory = directory
        search_path = [str(self._tools / "bin"), str(self._tools / "node_modules/.bin"), os.environ["PATH"]]
        # scripts/test-tools installs Go there if the machine has none.
        search_path.append(str(tools / "go/bin"))
        self._environment = {**os.environ, "PATH": os.pathsep.join(search_path), "CGO_ENABLED": "0"}
        (directory / "openapi.json").write_text(json.dumps(document))

    def _run(self, command: str, *arguments: str | Path) -> None:
        words = [*command.split(), *arguments]
        done = subprocess.run(
            words, cwd=self._directory, env=self._environment, capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise SystemExit(f"{done.stdout[-4000:]}{done.stderr[-4000:]}\nfailed: {' '.join(map(str, words))}")

    def _openapi_generator(self, language: str, *options: str) -> None:
        jar = self._tools / "openapi-generator-cli.jar"
        only_code = "--global-property=apiDocs=false,modelDocs=false,apiTests=false,modelTests=false"
        arguments = ["generate", "-i", "openapi.json", "-o", language, "-g", language, only_code, *options]
        # A run is too short for the optimizing compiler to pay off.
        self._run("java -XX:TieredStopAtLevel=1 -jar", jar, *arguments)

    def _import(self, parent: Path, package: str) -> ModuleType:
        sys.path.append(str(parent))
        return importlib.import_module(package)

    def openapi_python_client(self) -> ModuleType:
        (self._directory / "httpx.yaml").write_text("content_type_overrides: {text/plain: application/octet-stream}\n")
        # A warning means that a model or an operation was omitted.
        options = "--output-path httpx-client --config httpx.yaml --fail-on-warning"
        self._run(f"openapi-python-client generate --path openapi.json {options}")
        return self._import(self._directory / "httpx-client", "rookery_client")

    def python(self) -> ModuleType:
        self._openapi_generator("python")
        return self._import(self._directory / "python", "openapi_client")

    def go(self) -> Path:
        """Builds caller.go with the client, and returns the program."""
        self._openapi_generator("go", "-p", "disallowAdditionalPropertiesIfNotPresent=false")
        (self._directory / "go/caller").mkdir()
        shutil.copy(HERE / "caller.go", self._directory / "go/caller")
        self._run("go build -C go/caller -buildvcs=false -o caller")
        return self._directory / "go/caller/caller"

    def typescript(self) -> None:
        self._openapi_generator("typescript-fetch", "-p", "prefixParameterInterfaces=true")
        self._run("tsc --strict --noEmit --target es2022 --module preserve typescript-fetch/index.ts")
