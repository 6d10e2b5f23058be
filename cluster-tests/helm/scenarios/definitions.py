"""A release moves from the value `streams` to a definitions file, which discards messages only with consent."""

from harness.checks import expect_equal, expect_in, step
from harness.commands import refused
from harness.release import Release

from .smoke import FILTERS

FILE = """
[streams]

[users.rookery]

[users.alice]
password_file = "/run/secrets/definitions/password"
"""
# The release's own Secret has a key `password`.
DEFINITIONS = {"file": FILE, "secret": "rookery", "prune": True}


def run(release: Release) -> None:
    def streams() -> list[tuple]:
        return [(stream["filters"], stream["max_per_topic"]) for stream in release.query("stream", "ls")]

    with step("the value `streams` lowers the retention without further consent"):
        release.install(replicas=1, streams={"chat": {"filters": FILTERS}})
        for payload in ("one", "two"):
            release.mqtt(0, "pub", "chat/a", payload)
        release.upgrade(streams={"chat": {"filters": FILTERS, "maxPerTopic": 1}})
        expect_equal("the streams", streams(), [(FILTERS, 1)])
    with step("the check refuses an invalid file"):
        with refused("check-config"):
            release.upgrade(streams={"chat": None}, definitions={"file": "[stream.chat]"})
        expect_in("definitions.toml:1", release.logs("job/rookery-check-config"))
    with step("a file that discards messages fails the upgrade"):
        with refused("rookery-streams"):
            release.upgrade(streams={"chat": None}, definitions=DEFINITIONS)
        expect_equal("the streams", streams(), [(FILTERS, 1)])
    with step("with consent, it is applied"):
        release.upgrade(streams={"chat": None}, definitions=DEFINITIONS | {"discardMessages": True})
        expect_equal("the streams", streams(), [])
        # A locked user has no SCRAM verifier.
        users = {user["name"]: user["scram"] for user in release.query("users", "ls")}
        expect_equal("the users", users, {"alice": True, "rookery": True})
