"""A terminating pod keeps accepting clients for drain.delaySeconds, until load balancers have noticed."""

import time
from contextlib import suppress

from harness.checks import TIMEOUT_S, expect, note, step
from harness.commands import CommandFailed, binary
from harness.commands import run as run_command
from harness.release import Release

DELAY_S = 20
# The last successful probe is up to one probe earlier than the end of the delay.
MARGIN_S = 8


def run(release: Release) -> None:
    with step("install three nodes with a drain delay"):
        release.install(drain={"delaySeconds": DELAY_S, "timeoutSeconds": 20})
        release.expect_nodes(3)
    with step("publish to a terminating pod until it is gone"):
        pod = "rookery-1"
        uid, address, password = release.uid("pod", pod), release.address(pod), release.secret("rookery", "password")
        publish = [binary(), "mqtt", "pub", f"--host={address}", "--qos=1", "--timeout=3s", "probe", "hello"]
        publish += ["--username=rookery", "--password-file=-"]
        begin, served_s = time.monotonic(), 0.0
        release.kubectl("delete", "pod", pod, "--wait=false")
        while release.pod_uids().get(pod) == uid:
            expect(time.monotonic() - begin < TIMEOUT_S, f"{pod} does not terminate")
            with suppress(CommandFailed):
                run_command(*publish, stdin=f"{password}\n")
                served_s = time.monotonic() - begin
        note(f"served for {served_s:.1f} s")
        expect(served_s >= DELAY_S - MARGIN_S, f"{pod} served for only {served_s:.1f} s")
        release.expect_nodes(3)
