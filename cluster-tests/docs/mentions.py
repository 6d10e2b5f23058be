"""Checks that commands and options in the text (`rookery VERB … --option`) and keys in example configurations exist."""

import re
import shlex
import subprocess
from functools import cache
from pathlib import Path

MENTION = re.compile(r"`rookery\s([^`]*)`")
BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
# A block named definitions.toml is input for `rookery apply`, not a node's configuration.
CONFIGURATION = re.compile(r"^```toml(?! definitions\.toml).*?\n(.*?)^```", re.MULTILINE | re.DOTALL)


def problems(pages: list[Path], binary: str) -> list[tuple[Path, int, str]]:
    """File, line and problem of each wrong mention."""
    found = []
    for path in pages:
        text = path.read_text()
        for block in CONFIGURATION.finditer(text):
            begin = text.count("\n", 0, block.start(1))
            shown = subprocess.run(
                [binary, "config", "show", "--config", "/dev/stdin"],
                input=block[1], capture_output=True, text=True, check=False,
            )
            # Only errors with a line number count: files that the example names do not exist here.
            for line, what in re.findall(r"/dev/stdin:(\d+): (.*)", shown.stderr):
                found.append((path, begin + int(line), what))
        text = BLOCK.sub(lambda block: re.sub(r"[^\n]", " ", block[0]), text)
        for mention in MENTION.finditer(text):
            if what := _problem(binary, " ".join(mention[1].split())):
                found.append((path, text.count("\n", 0, mention.start()) + 1, what))
    return found


@cache
def _problem(binary: str, line: str) -> str | None:
    verbs: tuple[str, ...] = ()
    for word in shlex.split(line.replace("…", " ")):
        commands = _commands(binary, verbs)
        if word.startswith("-"):
            option = word.partition("=")[0]
            if not re.search(rf"(?<![\w-]){re.escape(option)}(?![\w-])", _help(binary, verbs)):
                return f"`rookery {' '.join(verbs)}` has no {option}"
        elif word in commands:
            verbs += (word,)
        elif word in ("|", ">", "<"):
            break
        elif commands and word.islower():
            return f"there is no `rookery {' '.join((*verbs, word))}`"
    return None


def _commands(binary: str, verbs: tuple[str, ...]) -> list[str]:
    section = re.search(r"^Commands:\n((?:  .*\n|\n(?=  ))*)", _help(binary, verbs), re.MULTILINE)
    return re.findall(r"^  ([\w-]+)", section[1], re.MULTILINE) if section else []


@cache
def _help(binary: str, verbs: tuple[str, ...]) -> str:
    return subprocess.run([binary, *verbs, "--help"], capture_output=True, text=True, check=True).stdout
