"""Runs the commands of the documentation, and checks its links. scripts/test docs starts it.

    python3 cluster-tests/docs BINARY [PAGE…]
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import kubernetes
import links
import mentions
import page
import quotes

HERE = Path(__file__).parent
CHECKOUT = HERE.parents[1]
# These run a second time, unchanged, within a tenant.
TENANT_PAGES = [CHECKOUT / f"docs/how-to/{name}.md" for name in ("messages", "messaging", "streams", "work-queues", "flows")]


playing: set[subprocess.Popen[str]] = set()


def main() -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _give_up)
    binary, *names = sys.argv[1:]
    # Start with the tutorials: they take longest.
    everything = [*sorted((CHECKOUT / "docs").rglob("*.md"), reverse=True), CHECKOUT / "README.md"]
    # The packages of an example have pages of their own.
    everything = [path for path in everything if "node_modules" not in path.parts]
    pages = [Path(name).resolve() for name in names] or everything
    problems = links.problems(CHECKOUT) + quotes.problems(CHECKOUT)
    # CI runs only README.md, so that run checks the links and quotes of every page.
    if CHECKOUT / "README.md" not in pages:
        problems = [problem for problem in problems if problem[0] in pages]
    problems += mentions.problems(pages, binary)
    for path, line, what in problems:
        print(f"{_name(path)}:{line}: {what}")
    not_run: list[tuple[Path, int, str]] = []
    for path, report, elapsed_s in _play_all(pages, binary):
        not_run += [(path, line, reason) for line, reason in report["not_run"]]
        if report["skip"] and not _may_skip(path, page.Skip(*report["skip"])):
            problems.append((path, 1, "CI must not skip this page"))
        if report["commands"]:
            print(f"{elapsed_s:5.1f} s  {report['commands']:3} commands  {_name(path)}{report['variant']}", flush=True)
        if report["failure"]:
            line, what, printed = report["failure"]
            print(f"{_name(path)}:{line}: {what}\n--- printed last\n{printed}\n---", flush=True)
            problems.append((path, line, what))
    if not_run:
        print(f"\nnot run: {len(not_run)}")
    for path, line, reason in not_run:
        print(f"  {_name(path)}:{line}: {reason}")
    if problems:
        print("\nproblems:", *(f"  {_name(path)}:{line}: {what}" for path, line, what in problems), sep="\n")
        command = os.environ.get("ROOKERY_TEST_COMMAND", "scripts/test")
        print(f"\nTo rerun one page: {command} docs PAGE")
        sys.exit(1)


def _may_skip(path: Path, skip: page.Skip) -> bool:
    """Reports a skipped page, and returns whether that is allowed."""
    flags = ["--unsupported-host"] if skip.unsupported_host else []
    return subprocess.run([HERE.parent / "skip", *flags, _name(path), skip.reason], check=False).returncode == 0


def _give_up(number: int, _: object) -> None:
    """Kills the processes that run pages; everything on their machines ends with them."""
    for process in playing.copy():
        process.kill()
    sys.exit(128 + number)


def _play_all(pages: list[Path], binary: str) -> Iterator[tuple[Path, dict[str, Any], float]]:
    # A Kubernetes keeps a small machine busy, so these pages run alone.
    alone = [path for path in pages if kubernetes.is_needed(page.steps(path))]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        yield from pool.map(lambda path: _play(path, binary), [path for path in pages if path not in alone])
        yield from pool.map(lambda path: _play(path, binary, in_tenant=True), set(pages) & set(TENANT_PAGES))
    yield from (_play(path, binary) for path in alone)


def _play(path: Path, binary: str, in_tenant: bool = False) -> tuple[Path, dict[str, Any], float]:
    begin = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="rookery-docs-") as folder, tempfile.TemporaryDirectory() as links:
        # Without root, become root in a user namespace.
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        namespaces = [*user, "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        tools: list[str | Path] = [binary, *(HERE / "bin").iterdir()]
        if in_tenant:
            itself = Path(links, "rookery-itself")
            itself.symlink_to(binary)
            tools[:1] = [HERE / "tenant/rookery", HERE / "tenant/curl", itself]
        process = subprocess.Popen(
            ["unshare", *namespaces, sys.executable, HERE / "play.py", path, folder, *tools],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )
        playing.add(process)
        said, errors = process.communicate()
        playing.remove(process)
    if process.returncode:
        report = {"commands": 0, "not_run": [], "skip": None, "failure": (0, "the test runner failed", errors)}
    else:
        report = json.loads(said)
    report["variant"] = " (in a tenant)" if in_tenant else ""
    return path, report, time.monotonic() - begin


def _name(path: Path) -> str:
    return os.path.relpath(path, CHECKOUT)


if __name__ == "__main__":
    main()
