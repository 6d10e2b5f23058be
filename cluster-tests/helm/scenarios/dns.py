"""A restarted pod serves at once, although the DNS cache still has its old address."""

import re
from datetime import datetime

from harness.checks import Failed, expect, note, step
from harness.release import Release

DNS_TTL_S = 30
# The target is 3 s. The rest is a margin for a busy machine, and well below the wait for the cache.
LIMIT_S = 8


def run(release: Release) -> None:
    with step("install three nodes"):
        release.install()
        release.expect_nodes(3)
    # Each pod but the first starts while the cache has the old address of the one before.
    for pod in ("rookery-2", "rookery-1", "rookery-0"):
        with step(f"delete {pod}"):
            before = release.address(pod)
            # Puts the old address into the cache, whether or not a peer has asked for it recently.
            release.mqtt(0, "pub", f"--host={pod}.rookery-peers.{release.name}.svc", "dns", "cached")
            release.replace_pod(pod)
            expect(release.address(pod) != before, "the pod has its old address, so this proves nothing")
            log = release.logs(pod)
            seconds = (logged_at(log, "this node serves clients") - logged_at(log, "starting node=")).total_seconds()
            note(f"served after {seconds:.1f} s")
            expect(seconds <= LIMIT_S, f"{pod} served {seconds:.1f} s after its start")
    with step("helm test, while the cache has the old address of rookery-0"):
        helm_test_with_stale_address(release)


def helm_test_with_stale_address(release: Release) -> None:
    # If the entry has just expired, `helm test` caches a new one for the next attempt.
    for _ in range(3):
        if "retrying" in release.helm("test", "--logs"):
            return
        release.replace_pod("rookery-0")
    raise Failed("helm test never resolved the old address, so this proves nothing")


def logged_at(log: str, message: str) -> datetime:
    if line := re.search(rf"^(\S+) .*{re.escape(message)}", log, re.MULTILINE):
        return datetime.fromisoformat(line[1])
    raise Failed(f"no {message!r} in the log:\n{log}")
