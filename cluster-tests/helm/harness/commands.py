"""Runs programs."""

import os
import re
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .checks import POLL_S, TIMEOUT_S, Failed, expect_in

KUBE = Path(__file__).parents[1] / "kube"
# Failures to connect, after which nothing has been published.
UNAVAILABLE = re.compile("refuse[sd] the connection: Server unavailable|Connection refused")


class CommandFailed(Failed):
    def __init__(self, done: subprocess.CompletedProcess[str]):
        self.code = done.returncode
        self.output = done.stdout + done.stderr
        super().__init__(f"{shlex.join(map(str, done.args))} exited with {self.code}:\n{self.output}")


def binary() -> str:
    """The build under test."""
    return os.environ["ROOKERY_BIN"]


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns the standard output. Raises `CommandFailed`."""
    # Longer than the timeouts of the programs themselves, whose messages say more.
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)
    if done.returncode:
        raise CommandFailed(done)
    return done.stdout


def run_client(*command: str | Path, stdin: str = "") -> str:
    """Like `run`, for an MQTT client. A node that is starved of CPU loses its lease and refuses connections for a
    moment, and kube-proxy learns of a ready pod late, so this retries as real clients do."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return run(*command, stdin=stdin)
        except CommandFailed as error:
            if not UNAVAILABLE.search(error.output) or time.monotonic() > deadline:
                raise
        time.sleep(POLL_S)


@contextmanager
def refused(reason: str) -> Iterator[None]:
    """Expects a command in the block to fail with `reason` in its output."""
    try:
        yield
    except CommandFailed as error:
        expect_in(reason, error.output)
    else:
        raise Failed(f"expected a failure with {reason!r}, but the command succeeded")


@contextmanager
def background(*command: str | Path, output: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command until the block ends, with its standard output and error in a file."""
    with (
        output.open("w") as file,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file) as child,
    ):
        try:
            yield child
        finally:
            child.kill()


def self_signed_certificate(folder: Path, host: str) -> None:
    """Writes tls.key, tls.crt and ca.crt, as in a Secret of cert-manager."""
    run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-noenc",
        "-subj", "/CN=rookery", "-addext", "basicConstraints=critical,CA:FALSE",
        "-addext", f"subjectAltName=DNS:{host}", "-keyout", folder / "tls.key", "-out", folder / "tls.crt",
    )
    (folder / "ca.crt").write_bytes((folder / "tls.crt").read_bytes())
