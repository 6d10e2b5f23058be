"""Checks that a block after `<!-- copy of PATH -->` has the text of that file. PATH is relative to the page."""

import re
from pathlib import Path

COPY = re.compile(r"^<!-- copy of (\S+) -->\n(?:```.*?\n(.*?)^```)?", re.MULTILINE | re.DOTALL)


def problems(pages: list[Path]) -> list[tuple[Path, int, str]]:
    """File, line and problem of each outdated copy."""
    found = []
    for path in pages:
        text = path.read_text()
        for copy in COPY.finditer(text):
            original = path.parent / copy[1]
            if not original.is_file() or original.read_text() != copy[2]:
                found.append((path, text.count("\n", 0, copy.start()) + 1, f"the next block differs from {copy[1]}"))
    return found
