"""Prints a diagnosis for people: the headline, the evidence, and one action."""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Iterable
from shutil import get_terminal_size
from typing import Final

import click

from sprawl.admin.output import visible
from sprawl.base.contract.diagnosis import Diagnosis, Level

LEVEL_COLORS: Final = {Level.CRITICAL: "red", Level.WARNING: "yellow", Level.ADVICE: "cyan", Level.OK: "green"}
_INDENT: Final = " " * 10
_MAX_WIDTH: Final = 120


def print_diagnosis(
    diagnosis: Diagnosis, *, details: Iterable[str] = (), alternatives: Iterable[str] = (), docs: str | None = None
) -> None:
    """Prints a diagnosis with its evidence and fix.

    `details` extend the evidence, and `alternatives` are further commands. Commands are never wrapped.
    """
    label = click.style(diagnosis.level.upper().ljust(len(_INDENT)), fg=LEVEL_COLORS.get(diagnosis.level), bold=True)
    click.echo(label + click.style(visible(diagnosis.title_line), bold=True))
    if diagnosis.headline and diagnosis.evidence.rstrip(".") != diagnosis.headline:
        print_indented(diagnosis.evidence.removeprefix(f"{diagnosis.headline}: "))
    for detail in details:
        print_indented(detail, "- ")
    if diagnosis.step:
        print_indented(diagnosis.step, "Fix: ")
    if diagnosis.command:
        click.echo(f"{_INDENT}Run: {click.style(visible(diagnosis.command), fg='cyan')}")
    for command in alternatives:
        click.echo(f"{_INDENT}Or:  {click.style(visible(command), fg='cyan')}")
    if docs:
        click.echo(f"{_INDENT}See: {visible(docs)}")


def print_indented(text: str, label: str = "", indent: str = _INDENT) -> None:
    """Wraps on a terminal. In a pipe, the text stays on one line for `grep`."""
    width = min(get_terminal_size().columns, _MAX_WIDTH) if sys.stdout.isatty() else sys.maxsize
    wrapper = textwrap.TextWrapper(
        width, indent + label, indent + " " * len(label), break_long_words=False, break_on_hyphens=False
    )
    click.echo(wrapper.fill(visible(text)))
