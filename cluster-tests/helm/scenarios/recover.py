"""Recovers a cluster from its last node, as in docs/how-to/recover.md. That node is not one of the chart's seeds, so
the first pods could form a cluster of their own."""

from harness import data
from harness.checks import eventually, expect, expect_equal, expect_in, step
from harness.commands import refused
from harness.release import NODES, Release

REPLICAS = 5
SURVIVOR = f"rookery-{REPLICAS - 1}"
LOST = [f"rookery-{ordinal}" for ordinal in range(REPLICAS - 1)]


def run(release: Release) -> None:
    with step(f"install {REPLICAS} nodes"):
        release.install(replicas=REPLICAS)
        release.expect_nodes(REPLICAS)
        data.fill(release, REPLICAS - 1)
    with step("refuse to recover while nodes serve"), refused(f"{REPLICAS} of its nodes are ready"):
        release.upgrade(recover=SURVIVOR)
    with step("lose all volumes but the last"):
        for pod in LOST:
            release.lose_volume(pod)
        eventually("no node is ready", lambda: not release.get("statefulset", "rookery")["status"].get("readyReplicas"))
    with step("inspect the last volume with a dry run"):
        release.upgrade(recover="dry-run")
        expect_in(f"retained  {data.MESSAGES}\n", job_output(release, f"{SURVIVOR}-dry-run"))
    with step("name a lost node, whose job never starts"):
        release.upgrade(recover=LOST[0])
        with refused(f"{LOST[0]} has not been recovered yet"):
            release.upgrade(recover="")
    with step("recover the last node; a second time changes nothing"):
        job = f"{SURVIVOR}-recover"
        release.upgrade(recover=SURVIVOR)
        expect_in(f"{SURVIVOR} is now a single-node cluster", job_output(release, job))
        uid = release.uid("job", job)
        release.upgrade(recover=SURVIVOR)
        expect_equal("UID of the job", release.uid("job", job), uid)
    with step("delete the lost volumes and start the nodes"):
        claims = [f"data-{pod}" for pod in LOST]
        with refused(f"delete pvc {' '.join(claims)} --wait=false"):
            release.upgrade(recover="")
        release.kubectl("delete", "pvc", *claims, "--wait=false")
        release.kubectl("delete", "pod", "--force", NODES)
        release.upgrade(recover="")
        release.expect_nodes(REPLICAS)
    with step("replace the volume of the recovered node, and check the data"):
        release.replace_volume(SURVIVOR)
        release.expect_nodes(REPLICAS)
        data.expect_all(release)
    with step("a later upgrade replaces no pod, and refuses a forgotten value"):
        template = release.get("statefulset", "rookery")["spec"]["template"]
        release.upgrade(recover="")
        expect_equal("pod template", release.get("statefulset", "rookery")["spec"]["template"], template)
        with refused("was recovered before"):
            release.upgrade(recover=SURVIVOR)
    with step("refuse to recover during an installation"):
        release.uninstall()
        with refused("volumes of an earlier installation"):
            release.install(recover=SURVIVOR)


def job_output(release: Release, name: str) -> str:
    expect(release.job_succeeds(name), f"the job {name} failed")
    return release.logs(f"job/{name}")
