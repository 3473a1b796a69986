"""Shared parts of the programs' command lines, which argparse parses."""

from __future__ import annotations

import io
import math
import sys
from argparse import ArgumentDefaultsHelpFormatter, ArgumentParser, ArgumentTypeError, RawDescriptionHelpFormatter
from collections.abc import Callable, Sequence
from pathlib import Path


class UsageError(Exception):
    """The arguments are invalid, or impossible on this host. The program exits with code 2."""


class _HelpFormatter(RawDescriptionHelpFormatter, ArgumentDefaultsHelpFormatter):
    """Keeps the lines of examples, and shows defaults."""


def program_parser(module: str, description: str | None, *, epilog: str | None = None) -> ArgumentParser:
    return ArgumentParser(
        f"python -m {module}",
        description=description,
        epilog=epilog,
        formatter_class=_HelpFormatter,
        allow_abbrev=False,
    )


def bounded[Number: (int, float)](
    kind: type[Number], minimum: float, maximum: float = math.inf
) -> Callable[[str], Number]:
    def number(text: str) -> Number:
        if not minimum <= (value := kind(text)) <= maximum:
            limits = f"at least {minimum}" if maximum == math.inf else f"between {minimum} and {maximum}"
            raise ArgumentTypeError(f"must be {limits}")
        return value

    return number


def existing_directory(text: str) -> Path:
    if not Path(text).is_dir():
        raise ArgumentTypeError(f"{text} is not a directory")
    return Path(text)


def run_program(main: Callable[..., None], parser: ArgumentParser, words: Sequence[str] | None = None) -> None:
    """Calls `main` with the parsed arguments as keywords."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # long trials report their progress through pipes
    try:
        main(**vars(parser.parse_args(words)))
    except UsageError as problem:
        parser.error(str(problem))
