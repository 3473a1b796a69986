"""Extracts the commands and pieces of Python from a page, in their order.

In: a page's text. Out: steps. Commands are the lines of fenced `sh` blocks, and those lines of indented blocks that
begin with a program that Sprawl's pages use (the others are trees of files, settings, output).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum


class Kind(Enum):
    SHELL = "sh"
    PYTHON = "python"


@dataclass(frozen=True, slots=True)
class Step:
    line: int
    kind: Kind
    text: str


_PROGRAMS = (
    "sprawl sprawl-admin make kcat curl python pip docker kubectl helm install useradd systemctl scp pkill export echo"
)
_COMMAND = re.compile(rf"(?:[A-Z_]+=\S+ )*(?:\S*/)?(?:{'|'.join(_PROGRAMS.split())}|kafka-\S+)\s")
_FENCE = re.compile(r"^```(\S*)")


def steps(page: str) -> Iterator[Step]:
    for first, language, lines in _blocks(page):
        if language == Kind.PYTHON.value:
            yield Step(first, Kind.PYTHON, "\n".join(lines) + "\n")
        elif language in (Kind.SHELL.value, ""):
            for number, command in _commands(first, lines):
                if language or _COMMAND.match(command + " "):
                    yield Step(number, Kind.SHELL, command)


def _blocks(page: str) -> Iterator[tuple[int, str, list[str]]]:
    """Yields the first line, the language (empty for an indented block) and the lines of each block."""
    block: list[str] = []
    language: str | None = None
    first, before = 0, ""
    for number, line in enumerate([*page.splitlines(), ""], 1):
        fence = _FENCE.match(line)
        if language is None and fence:
            first, language, block = number + 1, fence[1] or "text", []
        elif language is None and line.startswith("    ") and not before.strip():
            first, language, block = number, "", [line[4:]]
        elif language == "" and not line.startswith("    "):
            yield first, "", block
            language = None
        elif language and fence:
            yield first, language, block
            language = None
        elif language is not None:
            block.append(line if language else line[4:])
        before = line


def _commands(first: int, lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yields a command for each line. A backslash continues it, and so does a here-document up to END."""
    begun, command = first, ""
    for number, line in enumerate(lines, first):
        begun = begun if command else number
        command += line
        if line.endswith("\\") or ("<<'END'" in command and line != "END"):
            command += "\n"
            continue
        if command.strip() and not command.startswith("#"):
            yield begun, command
        command = ""
