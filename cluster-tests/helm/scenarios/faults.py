"""Crashes, a lost volume, a rollout and a reinstallation lose nothing."""

from harness import data
from harness.checks import expect, expect_equal, step
from harness.load import under_load
from harness.release import Release


def run(release: Release) -> None:
    with step("install three nodes"):
        release.install()
        release.expect_nodes(3)
        data.fill(release)
    with under_load(release):
        with step("kill -9 a node"):
            release.crash("rookery-2")
            release.expect_nodes(3)
        with step("replace a volume"):
            release.replace_volume("rookery-1")
            release.expect_nodes(3)
        with step("roll out a new configuration"):
            before = release.pod_uids()
            release.upgrade(config="[limits]\nmax_connections = 10000\n")
            release.expect_nodes(3)
            expect(not before.items() & release.pod_uids().items(), "not all pods were replaced")
    with step("uninstall and install again"):
        release.uninstall()
        expect_equal("claims", len(release.data_claims()), 3)
        release.install()
        release.expect_nodes(3)
        data.expect_all(release, 1)
