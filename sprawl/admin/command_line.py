"""Classes from which Typer builds the commands of `sprawl` and `sprawl-admin`. They keep the start of a command short.

A command imports only what it needs:

- `ModuleGroup` imports the module with a command when the command is looked for.
- `with_plain_values` converts values, because Typer would import pydantic for it.
- `styled` formats help, because Typer would import rich and a parser of Markdown for it.

Commands also take the flags of Kafka's tools (`kafka_flags.py`), and refuse an option with one value that is given
twice. The last one counts among options that say where to ask and how to show the answer, so that an alias can bring
its own.
"""

from __future__ import annotations

import enum
import re
from collections import Counter
from copy import copy
from functools import partial
from importlib import import_module
from os import environ
from typing import Any, Final, get_args

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_command_from_info
from typer.models import CommandInfo

from sprawl.admin.errors import tolerate
from sprawl.admin.kafka_flags import CommandShape, KafkaFlagError, other_command, own_verb, translated, verb_first
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE

_LAST_COUNTS: Final = frozenset(("bootstrap", "http", "output", "timeout", "watch"))
_CREATE: Final = ("create", "add")
_ANY_BYTES: Final = frozenset(("headers", "key", "separator", "value"))
"""Parameters with parts of records, which need not be UTF-8."""
_MODULES: Final = "sprawl.admin.commands"


class Command(TyperCommand):
    """A command with a function of its own."""

    def get_params(self, ctx: Any) -> list[Any]:
        return [with_plain_values(each) for each in super().get_params(ctx)]

    def get_help(self, ctx: Any) -> str:
        return styled(super().get_help(ctx))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        params = self.get_params(ctx)
        flag, harmless = ("--if-not-exists", CONFLICT) if self.name in _CREATE else ("--if-exists", NOT_FOUND)
        try:
            words = translated(args, CommandShape.of(params), ctx.command_path.partition(" ")[2])
        except KafkaFlagError as problem:
            ctx.fail(str(problem))
        tolerate(harmless if flag in words else None)
        words = [word for word in words if word != flag]
        _, _, given = self.make_parser(ctx).parse_args(args=list(words))
        for each, times in Counter[Any](given).items():
            takes_one = each.param_type_name == "option" and not (each.multiple or each.is_flag)
            if times > 1 and takes_one and each.name not in _LAST_COUNTS:
                ctx.fail(f"{each.opts[0]} occurs {times} times, but accepts only one value")
        return super().parse_args(ctx, words)

    def invoke(self, ctx: Any) -> Any:
        for name, value in ctx.params.items():
            for each in value if isinstance(value, (list, tuple)) else [value]:
                if isinstance(each, str) and name not in _ANY_BYTES and not is_utf8(each):
                    ctx.fail(f"{bytes_of(each)!r} is not UTF-8")
        return super().invoke(ctx)


class CommandGroup(TyperGroup):
    """A command that has commands."""

    def get_params(self, ctx: Any) -> list[Any]:
        return [with_plain_values(each) for each in super().get_params(ctx)]

    def get_help(self, ctx: Any) -> str:
        return styled(super().get_help(ctx))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if not args and self.no_args_is_help and not ctx.resilient_parsing:
            typer.echo(ctx.get_help())  # Typer would write it to standard error, where `less` does not find it
            ctx.exit(USAGE)
        return super().parse_args(ctx, args)


class ModuleGroup(CommandGroup):
    """A group whose commands are in modules. A module may name others with further commands, in `MORE`."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self._modules = [self.first_module]
        """Modules that are not imported yet."""
        self._declared: dict[str, CommandInfo] = {}
        """Commands by verb. Typer takes milliseconds to build one, and so builds only those that are looked for."""

    @property
    def first_module(self) -> str:
        return (self.name or "").replace("-", "_")

    def list_commands(self, ctx: Any) -> list[str]:
        while self._modules:
            self._import_next()
        return list(dict.fromkeys([*self._declared, *self.commands]))

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        while self._modules and cmd_name not in self._declared and cmd_name not in self.commands:
            self._import_next()
        known = cmd_name in self._declared or cmd_name in self.commands
        for verb in [cmd_name] if known else self._declared:  # all of them, so that Typer can suggest one
            if verb not in self.commands:
                from sprawl.admin.options import with_cluster  # commands have imported it

                info = copy(self._declared[verb])
                assert info.callback is not None, "a decorator has declared it"
                info.callback = with_cluster(info.callback)
                self.commands[verb] = get_command_from_info(info, pretty_exceptions_short=True, rich_markup_mode=None)
        return super().get_command(ctx, cmd_name)

    def _import_next(self) -> None:
        module = import_module(f"{_MODULES}.{self._modules.pop(0)}")
        self._modules += getattr(module, "MORE", ())
        self._declared |= {command.name or "": command for command in adopted(module.app).registered_commands}


class Noun(ModuleGroup):
    """The commands about one kind of thing, such as `topic`, which begin in the module of the same name."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if told := other_command(self.name or "", args):
            ctx.fail(f"these flags of Kafka's tools have a command of their own: sprawl-admin {told}")
        return super().parse_args(ctx, verb_first(own_verb(self.name or "", args), lambda: self.list_commands(ctx)))


def bytes_of(word: str) -> bytes:
    """Returns a word of the command line as it was typed. Python keeps bytes that are not UTF-8 as lone surrogates."""
    return word.encode("utf-8", "surrogateescape")


def is_utf8(word: str) -> bool:
    return word.isascii() or not any("\ud800" <= each <= "\udfff" for each in word)


def adopted(app: typer.Typer) -> typer.Typer:
    """Gives all commands of an app the class above."""
    app.rich_markup_mode = None
    for command in app.registered_commands:
        command.cls = Command
    for group in app.registered_groups:
        if group.typer_instance is not None:
            adopted(group.typer_instance)
    return app


_RESET: Final = "\x1b[0m"
_HEADING: Final = "\x1b[1;33m"
_NAME: Final = "\x1b[1;36m"
_HEADINGS: Final = re.compile(r"^(?:Usage|Arguments|Options|Commands):", re.MULTILINE)
_LISTS: Final = re.compile(r"^(?:Arguments|Options|Commands):", re.MULTILINE)
_NAMES: Final = re.compile(r"(?<=^  )[^\s,]+(?:(?:,| /) -[^\s,]+)*", re.MULTILINE)
_CODE: Final = re.compile(r"`([^`]+)`")


def styled(text: str) -> str:
    """Takes help as Typer formats it without rich. Headings, names and code between backticks get a colour.

    Typer removes the colours where the output is no terminal.
    """
    if environ.get("NO_COLOR"):
        return _CODE.sub(r"\1", text)
    lists = _LISTS.search(text)
    end = len(text) if lists is None else lists.start()
    text = text[:end] + _NAMES.sub(rf"{_NAME}\g<0>{_RESET}", text[end:])
    return _CODE.sub(rf"{_NAME}\1{_RESET}", _HEADINGS.sub(rf"{_HEADING}\g<0>{_RESET}", text))


_MISSING: Final[tuple[Any, ...]] = (None, (), [])


def with_plain_values(param: Any) -> Any:
    """Lets a parameter of Typer convert its values without pydantic.

    Typer converts each value with pydantic, whose import takes longer than all else that a command does. Texts,
    numbers, choices and defaults need no library. Typer still converts all other values, and refuses what is wrong in
    its words. Older versions of Typer need no pydantic, and are left alone.
    """
    if hasattr(param, "type_descriptor") and "process_value" not in vars(param):
        param.process_value = partial(_process, param, param.process_value)
    return param


def _process(param: Any, by_typer: Any, context: Any, value: Any) -> Any:
    if context.resilient_parsing and param.required and value in _MISSING:
        return None  # the shell completes a command line that is not whole yet
    try:
        found = _converted(param, value)
    except ValueError:
        return by_typer(context, value)
    return found if param.callback is None else param.callback(context, param, found)


def _converted(param: Any, value: Any) -> Any:
    """Raises `ValueError` for values that Typer must convert or refuse."""
    if value in _MISSING:
        if param.required:
            raise ValueError("missing")
        return () if param.multiple or param.nargs == -1 else None
    declared = param.type_descriptor
    if declared.parameter_info.parser is not None:
        raise ValueError("has a parser of its own")
    if declared.is_list:
        (kind,) = get_args(declared.annotation)
        return [_one(each, kind, declared.parameter_info) for each in value]
    return _one(value, declared.annotation, declared.parameter_info)


def _one(value: Any, kind: Any, limits: Any) -> Any:
    if kind in (str, bool) and isinstance(value, kind):
        return value
    if kind not in (int, float) and not (isinstance(kind, type) and issubclass(kind, enum.StrEnum)):
        raise ValueError("no plain value")
    found = kind(value)
    if (limits.min is not None and not found >= limits.min) or (limits.max is not None and not found <= limits.max):
        raise ValueError("out of range")
    return found
