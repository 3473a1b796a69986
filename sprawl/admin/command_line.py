"""The Click classes behind `sprawl` and `sprawl-admin`.

Commands accept the flags of Kafka's tools (`kafka_flags.py`), and reject a repeated option that takes one value. The
options that select the cluster and the output format are exempt, so that users can override those of an alias.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from os import environ
from typing import Any, Final

import click

from sprawl.admin import shell_completion
from sprawl.admin.declarations import CommandSet, DeclaredCommand, parameters_of
from sprawl.admin.errors import INTERRUPTED, CommandExit, tolerate
from sprawl.admin.kafka_flags import CommandShape, KafkaFlagError, translated
from sprawl.admin.standard_streams import exit_on_broken_pipe, replace_closed_streams
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE
from sprawl_protocol.text import is_unicode

_LAST_COUNTS: Final = frozenset(("bootstrap", "http", "output", "timeout", "watch"))
_CREATE: Final = ("create", "add")
_ANY_BYTES: Final = frozenset(("headers", "key", "separator", "value"))
"""Parameters with parts of records, which need not be UTF-8."""
_HELP_SETTINGS: Final[dict[str, Any]] = {"max_content_width": 120, "help_option_names": ["--help", "-h"]}
_FIRST_SENTENCE: Final = re.compile(r".*?(?:\.(?=\s)|(?=\n\n)|$)", re.DOTALL)


class Command(click.Command):
    """A command that calls a declared function."""

    def get_help(self, ctx: click.Context) -> str:
        return styled(super().get_help(ctx))

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        parameters = self.get_params(ctx)
        options = [parameter for parameter in parameters if isinstance(parameter, click.Option)]
        shape = CommandShape(
            options={flag: not option.is_flag for option in options for flag in (*option.opts, *option.secondary_opts)},
            arguments=[parameter.name for parameter in parameters if isinstance(parameter, click.Argument)],
        )
        try:
            words = translated(args, shape, ctx.command_path.partition(" ")[2])
        except KafkaFlagError as problem:
            if ctx.resilient_parsing:
                return []
            ctx.fail(str(problem))
        flag, harmless = ("--if-not-exists", CONFLICT) if self.name in _CREATE else ("--if-exists", NOT_FOUND)
        tolerate(harmless if flag in words else None)
        words = [word for word in words if word != flag]
        if not ctx.resilient_parsing:
            _reject_repeated_options(ctx, options, words)
        return super().parse_args(ctx, words)

    def invoke(self, ctx: click.Context) -> Any:
        for parameter in self.params:
            value = ctx.params.get(parameter.name or "")
            for word in value if isinstance(value, list) else [value]:
                if isinstance(word, str) and parameter.name not in _ANY_BYTES and not is_unicode(word):
                    raise click.BadParameter(f"{bytes_of(word)!r} is not UTF-8", ctx, parameter)
        return super().invoke(ctx)


def _reject_repeated_options(ctx: click.Context, options: Sequence[click.Option], words: Sequence[str]) -> None:
    """Click keeps the last value of a repeated option, so the words are first parsed with options that keep all."""
    collecting: list[click.Parameter] = [
        click.Option([option.name, *option.opts, *option.secondary_opts], is_flag=option.is_flag, multiple=True)
        for option in options
    ]
    counter = click.Command(None, params=collecting, add_help_option=False)
    values = counter.make_context(None, list(words), resilient_parsing=True).params
    for option in options:
        count = len(values[option.name] or ())
        if count > 1 and not (option.multiple or option.is_flag or option.name in _LAST_COUNTS):
            ctx.fail(f"{option.opts[0]} occurs {count} times, but accepts only one value")


def _first_sentence(text: str) -> str:
    """Returns a command's summary. Click would cut it off at the end of the line."""
    sentence = _FIRST_SENTENCE.match(text)
    return " ".join(sentence[0].split()) if sentence else ""


class CommandGroup(click.Group):
    """Lists its commands in the order of their declaration, and builds only those that are looked up."""

    def __init__(self, name: str, command_set: CommandSet | None = None, **settings: Any) -> None:
        super().__init__(name, context_settings=_HELP_SETTINGS, **settings)
        self.short_help = _first_sentence(self.help or "")
        self._declared: dict[str, DeclaredCommand] = dict(command_set.declared) if command_set else {}

    def get_help(self, ctx: click.Context) -> str:
        return styled(super().get_help(ctx))

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing:
            click.echo(ctx.get_help(), color=ctx.color)  # Click would use standard error, which a pager does not get
            ctx.exit(USAGE)
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(dict.fromkeys([*self._declared, *self.commands]))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in self._declared and cmd_name not in self.commands:
            declared = self._declared[cmd_name]
            function = self._adapted(declared.function)
            parameters, summary = parameters_of(function), _first_sentence(declared.help or "")
            self.add_command(Command(cmd_name, _HELP_SETTINGS, function, parameters, declared.help, short_help=summary))
        return super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand:  # Click only suggests commands that are already built
            raise click.NoSuchCommand(args[0], possibilities=self.list_commands(ctx), ctx=ctx) from None

    def _adapted(self, function: Callable[..., None]) -> Callable[..., None]:
        return function


class TopLevelGroup(CommandGroup):
    """The root of a program. It adds `--version` and shell completion, and owns the exit code."""

    def __init__(self, *args: Any, version: str, **settings: Any) -> None:
        super().__init__(*args, **settings)
        click.version_option(version, message="%(version)s", help="Print the version.")(self)
        self.params += shell_completion.options()

    def main(self, *args: Any, **settings: Any) -> Any:
        replace_closed_streams()
        return super().main(*args, **settings)

    def make_context(self, *args: Any, **settings: Any) -> click.Context:
        with exit_on_broken_pipe():  # `--help` prints here
            return super().make_context(*args, **settings)

    def invoke(self, ctx: click.Context) -> Any:
        try:
            with exit_on_broken_pipe():  # Click would exit with code 1
                return super().invoke(ctx)
        except CommandExit as end:
            ctx.exit(end.exit_code)
        except KeyboardInterrupt:  # Click would exit with code 1
            ctx.exit(INTERRUPTED)


def bytes_of(word: str) -> bytes:
    """Returns a word of the command line as it was typed. Python keeps bytes that are not UTF-8 as lone surrogates."""
    return word.encode("utf-8", "surrogateescape")


_RESET: Final = "\x1b[0m"
_HEADING: Final = "\x1b[1;33m"
_NAME: Final = "\x1b[1;36m"
_HEADINGS: Final = re.compile(r"^(?:Usage:|[A-Z][\w ]*:$)", re.MULTILINE)
_LISTS: Final = re.compile(r"^[A-Z][\w ]*:$", re.MULTILINE)
_NAMES: Final = re.compile(r"(?<=^  )[^\s,]+(?:(?:,| /) -[^\s,]+)*", re.MULTILINE)
_CODE: Final = re.compile(r"`([^`]+)`")


def styled(text: str) -> str:
    """Colors the headings, names and code spans of a help page. Click strips the colors unless it writes to a TTY."""
    if environ.get("NO_COLOR"):
        return _CODE.sub(r"\1", text)
    lists = _LISTS.search(text)
    end = len(text) if lists is None else lists.start()
    text = text[:end] + _NAMES.sub(rf"{_NAME}\g<0>{_RESET}", text[end:])
    return _CODE.sub(rf"{_NAME}\1{_RESET}", _HEADINGS.sub(rf"{_HEADING}\g<0>{_RESET}", text))
