"""Each command that Sprawl offers in a finding, an alert, a verdict or a message passes a shell and its own program.

The commands are read from the source, so that a new one is tested without a case that provokes it.
"""

from __future__ import annotations

import ast
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import click
import pytest

import sprawl
from sprawl.admin import cli
from sprawl.base.contract.cures import Cure, CureKind, SkippedOffsets
from sprawl.base.contract.links import LinkAction, LinkAdvice
from sprawl.features.links.advice import link_command
from sprawl.server import commands

PROGRAMS: dict[str, Any] = {
    "sprawl-admin": cli.app,
    "sprawl": commands.app,
}
AWKWARD = "it's (a) $name"
FREE_TEXT = re.compile(r"group|principal|transactional_id|directory|path")
"""Expressions whose values may have any character. Names of topics and links, and numbers, need no quotes."""
WHOLE = re.compile(r"sprawl-admin [a-z]|sprawl [a-z-]+ --")
MENTION = re.compile(r"`(sprawl(?:-admin)? [a-z][^`]*)`")


class Offer(NamedTuple):
    line: str
    is_whole: bool
    """False for a mention within a sentence, which may leave out arguments."""


def text_of(node: ast.AST) -> str | None:
    """Returns a string of the source, with an example in place of each expression."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.JoinedStr(values=parts):
            return "".join(text_of(part) or "" for part in parts)
        case ast.FormattedValue(value=value):
            source = ast.unparse(value)
            return shlex.quote(AWKWARD) if "quote(" in source else AWKWARD if FREE_TEXT.search(source) else "1"
        case ast.List(elts=[ast.Constant(value="sprawl-admin"), ast.Constant(), ast.Constant(), *rest] as words):
            is_fixed = not any(isinstance(word, ast.Starred) or ast.unparse(word) == "self.kind" for word in rest)
            return shlex.join(text_of(word) or AWKWARD for word in words) if is_fixed else None
    return None


def offers_in(node: ast.AST) -> Iterator[Offer]:
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return  # a docstring
    text = text_of(node)
    if text is None:
        for child in ast.iter_child_nodes(node):
            yield from offers_in(child)
    elif WHOLE.match(text):
        yield from (Offer(line, is_whole=True) for line in text.split(" | "))
    else:
        yield from (Offer(line, is_whole=False) for line in MENTION.findall(text))


def offers() -> Iterator[Offer]:
    for path in Path(sprawl.__file__).parent.rglob("*.py"):
        source = path.read_text("utf-8")
        if re.search(r"[`\"]sprawl(-admin| )", source):
            yield from offers_in(ast.parse(source))
    for kind in CureKind:
        skipped = (SkippedOffsets(0, 1, 2),) if kind is CureKind.REWIND else ()
        cure = Cure(kind, "orders", 0 if kind is CureKind.REJOIN else None, skipped)
        yield Offer(cure.command(AWKWARD), is_whole=True)
    for action in set(LinkAction) - {LinkAction.NONE}:
        topics = ["orders"] if action in (LinkAction.PROMOTE, LinkAction.REFRESH) else []
        yield from (Offer(link_command("old", LinkAdvice("", action, topics), count), True) for count in (1, 2))


def parse(offer: Offer) -> None:
    """Raises the error of the shell or of the program. Runs no command."""
    script = f"set -f; printf '%s\\0' {offer.line}"
    printed = subprocess.run(["/bin/sh", "-c", script], capture_output=True, text=True, check=True, env={}).stdout
    program, *words = printed.split("\0")[:-1]
    command = PROGRAMS[program]
    while hasattr(command, "commands") and (words or offer.is_whole):
        name = words.pop(0)
        command = command.get_command(click.Context(command), name)
        assert command is not None, f"there is no command {name}"
    if offer.is_whole:
        command.make_context(program, words)
    else:
        known = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
        assert {word.partition("=")[0] for word in words if word.startswith("--")} <= {*known, "--help"}


OFFERS = sorted(set(offers()))


@pytest.mark.parametrize("offer", OFFERS, ids=lambda offer: offer.line)
def test_an_offered_command_passes_a_shell_and_its_program(offer: Offer) -> None:
    parse(offer)


def test_the_commands_of_the_doctor_alerts_and_verdicts_are_found() -> None:
    starts = {" ".join(offer.line.split()[:3]) for offer in OFFERS if offer.is_whole}
    assert starts >= {"sprawl-admin topic alter", "sprawl-admin link describe", "sprawl-admin txn describe"}


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("sprawl start --set key=(hidden)", "exit status"),
        ("sprawl-admin topic alter orders --copies 3", "No such option"),
        ("sprawl-admin topic shrink orders", "no command shrink"),
    ],
)
def test_a_wrong_command_is_noticed(line: str, error: str) -> None:
    with pytest.raises(Exception, match=error):
        parse(Offer(line, is_whole=True))
