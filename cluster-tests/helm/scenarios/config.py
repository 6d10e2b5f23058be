"""A bad configuration never reaches running pods."""

from pathlib import Path

from harness.checks import eventually, expect, expect_equal, expect_in, step
from harness.commands import refused
from harness.release import Release

TYPO = "max_conections"
BAD = f"[limits]\n{TYPO} = 5000\n"
# A rule that changes the shared ConfigMap together with the configuration.
MARKER = "deny any marker"
LAST = "rookery-2"


def run(release: Release) -> None:
    with step("install three nodes"):
        release.install()
        release.expect_nodes(3)
    with step("the check refuses a typo before anything changes"):
        before = release.pod_uids()
        with refused("check-config"):
            release.upgrade(config=BAD)
        expect_in(TYPO, release.logs("job/rookery-check-config"))
        expect_equal("pods", release.pod_uids(), before)
        release.replace_pod("rookery-0")
        release.expect_nodes(3)
    with step("without the check, the rollout stops at the first pod"):
        before = release.pod_uids()
        release.upgrade(config=BAD, configCheck={"enabled": False}, auth={"rules": [MARKER]})
        expect_stalled_rollout(release, before)
    # This does not hold for a deleted pod, which Kubernetes recreates from the new template.
    with step("the other pods keep their configuration when their containers restart"):
        await_volume_update(release, "rookery-0")
        release.crash("rookery-0")
        eventually("rookery-0 is ready again", lambda: release.is_ready("rookery-0"))
    with step("a corrected configuration repairs the release"):
        repair(release)
    with step("with --no-hooks, the rollout stops at the first pod"):
        before = release.pod_uids()
        release.upgrade("--no-hooks", config=BAD)
        expect_stalled_rollout(release, before)
        repair(release)


def expect_stalled_rollout(release: Release, before: dict[str, str]) -> None:
    # Two restarts take longer than minReadySeconds, after which the rollout would have continued.
    eventually(f"{LAST} is in a crash loop", lambda: release.container_status(LAST).get("restartCount", 0) >= 2)
    eventually(f"{LAST} names the typo", lambda: TYPO in release.logs(LAST))
    for pod in before.keys() - {LAST}:
        expect(release.uid("pod", pod) == before[pod], f"{pod} was replaced")
    release.mqtt(0, "pub", "still", "serving")


def await_volume_update(release: Release, pod: str) -> None:
    """Waits until the kubelet has synced the volume: before that, any chart would leave the old file there."""
    # Any change of the pod triggers the sync, which otherwise takes up to a minute.
    release.kubectl("annotate", f"pod/{pod}", "test/sync=now")
    volumes = Path("/var/lib/kubelet/pods", release.uid("pod", pod), "volumes")
    (auth,) = volumes.glob("*/config/auth.json")
    eventually(f"the volume of {pod} is updated", lambda: MARKER in auth.read_text())


def repair(release: Release) -> None:
    release.upgrade(config="", configCheck={"enabled": True})
    release.expect_nodes(3)
