"""`helm rollback` restores the users and rules of the revision, with Helm 3 and 4."""

import json

from chart import HELMS
from harness.checks import expect_equal, step
from harness.commands import refused
from harness.release import Release

FIRST_USER = "allow user rookery any #"
NARROW = "allow user alice publish home/#"
WIDE = "allow user * any #"


def run(release: Release) -> None:
    release.put_secret("users", {"alice": "wonderland", "bob": "builder", "carol": "singer"})
    initial = release.values | {"replicas": 1}
    for helm in HELMS:
        release.helm_executable, release.values = helm, initial
        with step(f"{helm}: install without rules, then upgrade twice"):
            release.install()
            release.expect_nodes(1)
            release.upgrade(auth=auth(["alice"], NARROW))
            expect_auth(release, ["alice"], [NARROW])
            release.upgrade(auth=auth(["alice", "bob"], WIDE))
            expect_auth(release, ["alice", "bob"], [WIDE])
        with step(f"{helm}: roll back to narrower rules, after rotating a password"):
            release.kubectl("patch", "secret/rookery", "--patch", json.dumps({"stringData": {"password": helm}}))
            release.helm("rollback", "2")
            expect_auth(release, ["alice"], [NARROW])
            release.publish_as("alice", "wonderland", "home/lamp")
            with refused("Not authorized"):
                release.publish_as("alice", "wonderland", "office/lamp")
        with step(f"{helm}: roll back to the revision without rules"):
            release.helm("rollback", "1")
            expect_auth(release, [], [])
            expect_equal("password", release.secret("rookery", "password"), helm)
            release.publish_as("rookery", helm, "hello")
        with step(f"{helm}: roll back after an upgrade that the check refused"):
            release.upgrade(auth=auth(["bob"], WIDE))
            with refused("check-config"):
                release.upgrade(config="typo = 1")
            release.helm("rollback", "2")
            expect_auth(release, ["alice"], [NARROW])
        with step(f"{helm}: an upgrade that failed before its job does not adopt a user"):
            release.rookery(0, "users", "add", "carol", "--password-file=-", stdin="by hand\n")
            with refused("always-fails"):
                release.upgrade(auth=auth(["carol"], WIDE), extraObjects=[failing_hook(weight=-100)])
            release.helm("rollback", "2")
            expect_auth(release, ["alice", "carol"], [NARROW])
        with step(f"{helm}: roll back after an upgrade that failed after applying its rules"):
            with refused("always-fails"):
                release.upgrade(auth=auth(["bob"], WIDE), extraObjects=[failing_hook(weight=100)])
            expect_equal("rules", release.rules(), [FIRST_USER, WIDE])
            release.helm("rollback", "1")
            expect_auth(release, ["carol"], [])
        release.uninstall()
        release.delete_data()


def auth(users: list[str], rule: str) -> dict:
    return {"users": users, "usersSecret": "users", "rules": [rule]}


def failing_hook(weight: int) -> dict:
    """Fails an upgrade after its objects have changed: before the chart's job if the weight is negative."""
    annotations = {"helm.sh/hook": "post-upgrade", "helm.sh/hook-weight": str(weight)}
    container = {"name": "fail", "image": "busybox:1", "command": ["false"]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "always-fails", "annotations": annotations},
        "spec": {"restartPolicy": "Never", "containers": [container]},
    }


def expect_auth(release: Release, users: list[str], rules: list[str]) -> None:
    expect_equal("users", release.users(), [*users, "rookery"])
    expect_equal("rules", release.rules(), [FIRST_USER, *rules])
