"""Scheduled backups keep generations, never replace another cluster's backup, and are restored in one step."""

import json
import secrets

from harness import data
from harness.checks import eventually, expect, expect_equal, step
from harness.commands import refused
from harness.release import Release

KEEP = 3
NEWEST = "night.backup"
RULE = "allow user alice publish home/#"
# The schedule does not fire during the test.
BACKUP = {"schedules": {"night": "0 0 29 2 *"}, "keep": KEEP}


def run(release: Release) -> None:
    with step("install with a backup schedule and --wait"):
        release.install("--wait", backup=BACKUP)
        release.expect_nodes(3)
        data.fill(release)
        # Not in the values, so only a backup can bring them back.
        release.rookery(0, "users", "add", "alice", "--password-file=-", stdin="wonderland\n")
        release.rookery(0, "rules", "add", *RULE.split())
    with step("back up on schedule"):
        back_up_on_schedule(release)
    with step(f"keep {KEEP} generations"):
        for _ in range(KEEP):
            expect(back_up(release), "the backup failed")
        original = backups(release)
        expect(len(original) == KEEP and NEWEST in original, f"the backups are {sorted(original)}")
    with step("refuse to restore over existing volumes"):
        release.uninstall()
        with refused("data-rookery-0"):
            release.install("--set=backup.restore=night")
    with step("an empty cluster fails to replace the backups"):
        release.delete_data()
        release.install("--set=replicas=1")
        release.expect_nodes(1)
        expect(not back_up(release), "the backup of an unrelated cluster succeeded")
        now = backups(release)
        expect(original.items() < now.items(), f"the backups were {sorted(original)}, and are {sorted(now)}")
        release.uninstall()
    with step("restore the newest backup with --wait"):
        restore(release, "night", "--wait")
    with step("upgrade with the value still set, and back up again"):
        release.mqtt(0, "pub", "--retain", "later", "kept")
        release.upgrade(config="[limits]\nmax_connections = 10000\n")
        release.expect_nodes(3)
        expect_equal("later message", release.mqtt(0, "sub", "--count=1", "--within=60s", "later"), "later kept\n")
        expect(back_up(release), "the backup of the restored cluster failed")
        expect(backups(release)[NEWEST] != original[NEWEST], f"{NEWEST} was not replaced")
        release.uninstall()
    with step("restore an older generation without --wait"):
        restore(release, min(original.keys() - {NEWEST}))
        expect("later" not in release.rookery(0, "retained", "ls"), "a newer backup was restored")


def back_up_on_schedule(release: Release) -> None:
    cronjob = "rookery-backup-night"
    release.upgrade(backup=BACKUP | {"schedules": {"night": "* * * * *"}})
    eventually("a backup has succeeded", lambda: release.get("cronjob", cronjob)["status"].get("lastSuccessfulTime"))
    release.upgrade(backup=BACKUP)
    eventually("no backup is running", lambda: not release.get("cronjob", cronjob)["status"].get("active"))


def back_up(release: Release) -> bool:
    """Runs the job of the schedule now, and returns whether it succeeded."""
    name = f"backup-{secrets.token_hex(3)}"
    options = ("--from=cronjob/rookery-backup-night", "--dry-run=client", "--output=json")
    job = json.loads(release.kubectl("create", "job", name, *options))
    # The CronJob would delete it as part of its history, possibly before we have seen its result.
    job["metadata"].pop("ownerReferences", None)
    release.apply(job)
    return release.job_succeeds(name)


def backups(release: Release) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in release.volume("rookery-backups").glob("*.backup")}


def restore(release: Release, name: str, *options: str) -> None:
    release.delete_data()
    release.install(*options, backup=BACKUP | {"restore": name})
    release.expect_nodes(3)
    data.expect_all(release, 2)
    expect_equal("users", release.users(), ["alice", "rookery"])
    expect(RULE in release.rules(), f"the rules are {release.rules()}")
    release.publish_as("alice", "wonderland", "home/lamp")
