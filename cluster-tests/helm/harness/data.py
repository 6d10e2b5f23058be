"""Data that must survive: retained messages and the queue of a persistent session."""

from .checks import expect_equal
from .release import Release

MESSAGES = 5
SESSION = ("--client-id=hall", "--session-expiry=1h")


def fill(release: Release, ordinal: int = 0) -> None:
    """Creates the data through this node."""

    def publish(topic: str, *options: str) -> None:
        for number in range(MESSAGES):
            release.mqtt(ordinal, "pub", *options, f"{topic}/{number}", str(number))

    publish("retained", "--retain")
    # The retained message ends the subscriber, which leaves its session behind.
    release.mqtt(ordinal, "sub", *SESSION, "--count=1", "queued/#", "retained/0")
    publish("queued")


def expect_retained(release: Release, ordinal: int = 0) -> None:
    _expect(release, ordinal, "retained")


def expect_all(release: Release, ordinal: int = 0) -> None:
    """Consumes the queue."""
    expect_retained(release, ordinal)
    _expect(release, ordinal, "queued", *SESSION)


def _expect(release: Release, ordinal: int, topic: str, *options: str) -> None:
    output = release.mqtt(ordinal, "sub", *options, f"--count={MESSAGES}", "--within=60s", f"{topic}/#")
    expect_equal(f"{topic} messages", sorted(output.splitlines()), [f"{topic}/{n} {n}" for n in range(MESSAGES)])
