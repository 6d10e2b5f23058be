"""Publishes and subscribes through the Service with `rookery failover test`."""

import json
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from .checks import TIMEOUT_S, eventually, expect, note, step
from .commands import background, binary
from .release import Release

RATE = 60
# Each address gets its own publishers and subscribers. With this many connections, every pod has some.
ADDRESSES = 3


@contextmanager
def under_load(release: Release) -> Iterator[None]:
    """Fails if a message that was acknowledged during the block is lost, duplicated at QoS 2 or reordered, or if
    publishing does not resume after it."""
    password, log = release.folder / "password", release.folder / "load.log"
    password.write_text(release.secret("rookery", "password"))
    addresses = [f"{release.service_address()}:1883"] * ADDRESSES
    command = [binary(), "failover", "test", f"--rate={RATE}", f"--drain={TIMEOUT_S // 2}s", "--output=json"]
    command += ["--username=rookery", f"--password-file={password}", "--mqtt", *addresses]
    with background(*command, output=log) as load:

        def progress() -> list[int]:
            return [int(count) for count in re.findall(r"(\d+) acknowledged,", log.read_text())]

        def await_acknowledgements() -> None:
            before = max(progress(), default=0)
            eventually(
                "more messages are acknowledged", lambda: load.poll() is not None or max(progress(), default=0) > before
            )
            expect(load.poll() is None, f"the load exited early:\n{log.read_text()}")

        with step("start the load"):
            await_acknowledgements()
        yield
        with step("check that no acknowledged message was lost"):
            await_acknowledgements()
            load.send_signal(signal.SIGTERM)
            code = load.wait(TIMEOUT_S)
            expect(code == 0, f"the load exited with {code}:\n{log.read_text()}")
            report = json.loads(log.read_text().splitlines()[-1])
            note(f"{report['acknowledged']} acknowledged")
