"""The chart works when it is only rendered and applied, as GitOps tools do."""

import json
import secrets
import time
from functools import partial

from harness.checks import eventually, expect, expect_equal, note, step
from harness.commands import refused
from harness.namespace import has_condition
from harness.release import Release

USERS = {f"user-{number:03}": f"password-{number}" for number in range(100)}
RULE = "allow user * publish news/#"


def run(release: Release) -> None:
    with step("apply the rendered chart"):
        manifest = render(release)
        expect(render(release) == manifest, "two renderings differ")
        apply(release, manifest)
        release.expect_nodes(3)
        password = release.secret("rookery", "password")
        release.publish_as("rookery", password, "hello")
    with step("apply it again"):
        pods, credentials = release.pod_uids(), secret_data(release)
        apply(release, render(release))
        expect(secret_data(release) == credentials, "the Secrets have changed")
        release.publish_as("rookery", password, "hello")
    with step("rotate the API token"):
        rotate_token(release)
    with step(f"apply {len(USERS)} users and a rule"):
        release.put_secret("users", USERS)
        begin = time.monotonic()
        apply(release, render(release, auth={"users": list(USERS), "usersSecret": "users", "rules": [RULE]}))
        note(f"applied in {time.monotonic() - begin:.1f} s")
        expect_equal("users", release.users(), ["rookery", *USERS])
        expect(RULE in release.rules(), f"the rules are {release.rules()}")
        release.publish_as("user-099", USERS["user-099"], "news/today")
    with step("no node has restarted"):
        expect_equal("pods", release.pod_uids(), pods)
        expect_equal("restarts", [release.container_status(pod)["restartCount"] for pod in pods], [0, 0, 0])


def render(release: Release, **values: object) -> str:
    options = ("--skip-tests", "--values=-")
    return release.helm("template", release.chart, *options, stdin=json.dumps(release.values | values))


def apply(release: Release, manifest: str) -> None:
    """Applies the objects and waits for their jobs."""
    applied = release.kubectl("apply", "--filename=-", "--output=name", stdin=manifest).split()
    jobs = {name.removeprefix("job.batch/") for name in applied if name.startswith("job.batch/")}

    def have_succeeded() -> bool:
        # Finished jobs expire within seconds, so one that is gone is checked by its effects.
        return all(has_condition(job, "Complete") for job in release.items("jobs") if job["metadata"]["name"] in jobs)

    eventually("all jobs have succeeded", have_succeeded)


def secret_data(release: Release) -> list[dict]:
    return [release.get("secret", name)["data"] for name in ("rookery", "rookery-api-tls")]


def rotate_token(release: Release) -> None:
    old, new = release.secret("rookery", "api-token"), secrets.token_hex(32)
    release.kubectl("patch", "secret/rookery", "--patch", json.dumps({"stringData": {"api-token": new}}))
    for ordinal in range(3):
        # Makes the kubelet update the files now, instead of within a minute.
        release.kubectl("annotate", f"pod/rookery-{ordinal}", "test/token=rotated")
    for ordinal in range(3):
        eventually(f"rookery-{ordinal} accepts the new token", partial(list_users, release, ordinal, new))
        with refused("exit code 7"):
            list_users(release, ordinal, old)


def list_users(release: Release, ordinal: int, token: str) -> str:
    api = f"--api=https://rookery-{ordinal}.rookery-peers.{release.name}.svc:18083"
    options = [api, "--api-ca-file=/run/secrets/api-tls/ca.crt", "--api-token-file=-"]
    return release.rookery(ordinal, "users", "ls", *options, stdin=f"{token}\n")
