"""Runs scenarios, each in its own namespace. ./test starts it inside `kube run`.

    run.py [--list] NAME…

A name is a module in scenarios/, or `scenarios` for all but `smoke`. A module has a function `run(release)`, and sets
`DNS_TTL_S` if the DNS cache matters to it.
"""

import argparse
import importlib
import os
import secrets
import sys
import tempfile
import time
import traceback
from pathlib import Path

from harness.commands import KUBE, run
from harness.release import Release

SCENARIOS = sorted(path.stem for path in Path(__file__).with_name("scenarios").glob("[a-z]*.py"))
# With the usual 30 s, every installation would wait that long for the names of its pods.
DNS_TTL_S = 1


def passes(name: str) -> bool:
    scenario = importlib.import_module(f"scenarios.{name}")
    print(name, flush=True)
    begin = time.monotonic()
    run(KUBE, "dns-ttl", str(getattr(scenario, "DNS_TTL_S", DNS_TTL_S)))
    with tempfile.TemporaryDirectory() as folder:
        release = Release(f"{name}-{secrets.token_hex(2)}", Path(folder))
        release.kubectl("create", "namespace", release.name)
        try:
            scenario.run(release)
        except Exception:  # noqa: BLE001 - the other scenarios still run
            print(f"FAILED\n{traceback.format_exc()}")
            release.print_diagnostics()
            return False
        finally:
            release.delete()
    print(f"  passed in {time.monotonic() - begin:.0f} s", flush=True)
    return True


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--list", action="store_true", help="only print the selected scenarios")
    parser.add_argument("names", nargs="+", choices=["scenarios", *SCENARIOS])
    options = parser.parse_args()
    names: list[str] = []
    for name in options.names:
        names += [each for each in SCENARIOS if each != "smoke"] if name == "scenarios" else [name]
    if options.list:
        print(*names, sep="\n")
    elif failed := [name for name in names if not passes(name)]:
        command = os.environ.get("ROOKERY_TEST_COMMAND", "scripts/test")
        sys.exit(f"To rerun the scenarios that failed: {command} helm -- {' '.join(failed)}")


if __name__ == "__main__":
    main()
