"""With default values, a deleted pod loses no acknowledged message."""

import configurations
from harness.checks import expect, step
from harness.commands import binary
from harness.load import under_load
from harness.release import Release


def run(release: Release) -> None:
    with step("check the configurations that the chart generates"):
        problems = configurations.problems(binary(), release.folder)
        expect(not problems, "\n".join(problems))
    with step("install with default values"):
        release.values = {}
        release.install()
        release.expect_nodes(3)
    with under_load(release), step("delete a pod"):
        release.replace_pod("rookery-1")
        release.expect_nodes(3)
