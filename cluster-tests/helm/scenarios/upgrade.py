"""A rolling upgrade from the chart and image of the previous release loses nothing."""

import os
import re
from pathlib import Path

from chart import CHART
from harness import data
from harness.checks import expect, expect_equal, step
from harness.commands import KUBE
from harness.commands import run as run_command
from harness.load import under_load
from harness.release import NODES, Release

DNS_TTL_S = 30
RULE = "allow user alice publish home/#"


def run(release: Release) -> None:
    with step("install the previous release"):
        run_command(KUBE, "rookery", os.environ["ROOKERY_PREVIOUS_BIN"], "rookery:previous")
        release.chart = previous_chart(release)
        release.put_secret("users", {"alice": "wonderland"})
        # The default timing, so that the duration is what users see.
        release.values = {"image": {"tag": "previous"}}
        auth = {"users": ["alice"], "usersSecret": "users", "rules": [RULE]}
        release.install(auth=auth, backup={"schedules": {"night": "0 0 29 2 *"}})
        release.expect_nodes(3)
        data.fill(release)
        password = release.secret("rookery", "password")
    with step("the current chart renders with --reuse-values"):
        release.helm("upgrade", CHART, "--reuse-values", "--set=image.tag=", "--dry-run=server")
    with under_load(release), step("upgrade the chart and the image"):
        release.helm("upgrade", CHART, "--reset-then-reuse-values", "--set=image.tag=", "--wait", "--timeout=7m")
        release.expect_nodes(3)
    with step("check the images, data, users and rules"):
        images = {pod["spec"]["containers"][0]["image"] for pod in release.items("pods", NODES)}
        expect("rookery:previous" not in images, f"the images are {images}")
        retention = release.get("statefulset", "rookery")["spec"]["persistentVolumeClaimRetentionPolicy"]
        expect_equal("whenScaled", retention["whenScaled"], "Retain")
        data.expect_all(release)
        release.publish_as("rookery", password, "hello")
        release.publish_as("alice", "wonderland", "home/lamp")
        release.helm("test")


def previous_chart(release: Release) -> Path:
    checkout, archive = CHART.parent, release.folder / "chart.tar"
    (commit,) = re.findall(r"^RELEASE=(\w+)$", (checkout / "cluster-tests/previous-release").read_text(), re.MULTILINE)
    run_command("git", "-C", checkout, "archive", f"--output={archive}", commit, "helm")
    run_command("tar", "-xf", archive, "-C", release.folder)
    return release.folder / "helm"
