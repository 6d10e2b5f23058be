"""A standby follows an archive, survives a rollout, and is promoted while its first pod is down. A directory of the
machine stands in for the bucket."""

from typing import Any

from harness import data
from harness.checks import eventually, expect, expect_equal, step
from harness.commands import refused
from harness.release import Release

ARCHIVE = {"url": "file:///archive/prod"}
PASSWORD = "standby-password"


def run(release: Release) -> None:
    bucket = release.folder / "bucket"
    bucket.mkdir()
    bucket.chmod(0o777)
    shared = {
        "existingSecret": "shared",
        "extraVolumes": [{"name": "bucket", "hostPath": {"path": str(bucket)}}],
        "extraVolumeMounts": [{"name": "bucket", "mountPath": "/archive"}],
    }
    primary = Release(f"{release.name}-primary", release.folder)
    primary.kubectl("create", "namespace", primary.name)
    try:
        follow(primary, release, shared)
    except Exception:
        primary.print_diagnostics()
        raise
    finally:
        primary.delete()
    with step("promote with the first pod down"):
        release.lose_volume("rookery-0")
        release.rookery(1, "archive", "promote", "--yes")
        eventually("the other pod has joined", lambda: release.rookery(2, "node", "ready"))
        data.expect_all(release, 2)
        release.publish_as("rookery", PASSWORD, "after/promotion")
    with step("replace the lost pod, and unset the value"):
        release.replace_volume("rookery-0")
        release.expect_nodes(3)
        release.upgrade(archive=ARCHIVE)
        release.expect_nodes(3)
        data.expect_retained(release)
        expect_equal("state of the archive", release.query("archive", "status", "--wait")["state"], "archiving")


def follow(primary: Release, standby: Release, shared: dict[str, Any]) -> None:
    for region in (primary, standby):
        region.put_secret("shared", {"join-secret": "j" * 32, "api-token": "t" * 32, "password": PASSWORD})
    with step("a standby is not ready before it has loaded the archive"):
        standby.install(archive=ARCHIVE | {"standby": True}, **shared)
        eventually("the pod has started", lambda: standby.container_status("rookery-0").get("started"))
        expect(not standby.is_ready("rookery-0"), "it is ready with an empty archive")
    with step("install the primary"):
        primary.install(archive=ARCHIVE, replicas=1, **shared)
        primary.expect_nodes(1)
    with step("roll the standby"):
        before = standby.pod_uids()
        standby.upgrade("--wait", config="[limits]\nmax_connections = 10000\n")
        standby.kubectl("rollout", "status", "statefulset/rookery")
        expect(not set(before.values()) & set(standby.pod_uids().values()), "a pod was not replaced")
        standby.helm("test")
    with step("refuse to scale it down"), refused("cannot be scaled down"):
        standby.upgrade(replicas=1)
    with step("archive data, and lose the primary"):
        data.fill(primary)
        primary.rookery(0, "archive", "status", "--wait")
