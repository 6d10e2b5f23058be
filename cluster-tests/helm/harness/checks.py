"""Assertions, polling and progress output."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

# Only ends a test that hangs, so it leaves room for a busy machine.
TIMEOUT_S = 240
POLL_S = 0.5


class Failed(Exception):
    """A check failed."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failed(message)


def expect_equal(what: str, actual: object, expected: object) -> None:
    expect(actual == expected, f"{what}: expected {expected!r}, got {actual!r}")


def expect_in(part: str, text: str) -> None:
    expect(part in text, f"expected {part!r} in:\n{text}")


def eventually[T](what: str, probe: Callable[[], T | None]) -> T:
    """Polls until `probe` returns a true value, and returns it. Retries a probe that raises `Failed`."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        cause = ""
        try:
            if result := probe():
                return result
        except Failed as error:
            cause = f": {error}"
        expect(time.monotonic() < deadline, f"timed out after {TIMEOUT_S} s waiting until {what}{cause}")
        time.sleep(POLL_S)


@contextmanager
def step(name: str) -> Iterator[None]:
    print(f"  {name} …", end=" ", flush=True)
    begin = time.monotonic()
    yield
    print(f"{time.monotonic() - begin:.1f} s", flush=True)


def note(text: str) -> None:
    """Adds a measurement to the line of the current step."""
    print(f"({text})", end=" ", flush=True)
