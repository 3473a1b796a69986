"""Declares commands as typed functions, and derives Click's parameters from their signatures.

    app = CommandSet()

    @app.command("create")
    def create(name: str, partitions: Annotated[int, Option("--partitions", "-p", min=1)] = 1) -> None: ...

A parameter is positional unless it is annotated with `Option`, and required unless it has a default. Its type is `str`,
`bool`, `int`, `float`, `Path` or a `StrEnum`, or a list of one of these.
"""

from __future__ import annotations

import inspect
import math
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Any, Final, get_args, get_origin

import click

_PLAIN_WORD: Final = re.compile(r"[\w.][\w@%+=:./-]*")
"""Names that are safe to complete. Clients choose them, and Click's scripts do not quote them."""
Completer = Callable[[click.Context, str], list[str]]
"""Returns the values that start with the word that the shell is completing."""


@dataclass(frozen=True, slots=True)
class Argument:
    """Describes a positional parameter."""

    help: str | None = None
    metavar: str | None = None
    min: float | None = None
    complete: Completer | None = None


class Option:
    """Describes a named parameter. Without `flags`, the parameter `node_id` becomes `--node-id`."""

    def __init__(
        self,
        *flags: str,
        help: str | None = None,
        metavar: str | None = None,
        min: float | None = None,
        max: float | None = None,
        complete: Completer | None = None,
        show_default: bool | str = True,
        case_sensitive: bool = True,
        envvar: str | None = None,
    ) -> None:
        self.flags = flags
        self.help = help
        self.metavar = metavar
        self.min = min
        self.max = max
        self.complete = complete
        self.show_default = show_default
        self.case_sensitive = case_sensitive
        self.envvar = envvar


@dataclass(frozen=True, slots=True)
class DeclaredCommand:
    function: Callable[..., None]
    help: str | None


@dataclass(frozen=True, slots=True)
class CommandSet:
    """The commands of one module, by name. Declaring one is cheap, because it is only built when it is used."""

    declared: dict[str, DeclaredCommand] = field(default_factory=dict)

    def command[CommandFunction: Callable[..., None]](
        self, name: str, *, help: str | None = None
    ) -> Callable[[CommandFunction], CommandFunction]:
        """Returns a decorator that declares a command. `help` defaults to the function's docstring."""

        def declare(function: CommandFunction) -> CommandFunction:
            self.declared[name] = DeclaredCommand(function, help or inspect.getdoc(function))
            return function

        return declare


def parameters_of(function: Callable[..., None]) -> list[click.Parameter]:
    return [_parameter(declared) for declared in inspect.signature(function, eval_str=True).parameters.values()]


def _parameter(declared: inspect.Parameter) -> click.Parameter:
    value_type, description = declared.annotation, Argument()
    if get_origin(value_type) is Annotated:
        value_type, description = get_args(value_type)
    if get_origin(value_type) is UnionType:
        (value_type,) = (member for member in get_args(value_type) if member is not NoneType)
    is_list = get_origin(value_type) is list
    if is_list:
        (value_type,) = get_args(value_type)

    is_required = declared.default is inspect.Parameter.empty
    default = None if is_required else declared.default
    settings: dict[str, Any] = {"required": is_required, "help": description.help, "metavar": description.metavar}
    if default is not None:
        settings["default"] = default.value if isinstance(default, StrEnum) else default
    if is_list:
        settings["callback"] = lambda _context, _parameter, values: list(values or ()) or None
    if complete := description.complete:
        settings["shell_complete"] = lambda context, _parameter, incomplete: [
            name for name in complete(context, incomplete) if _PLAIN_WORD.fullmatch(name)
        ]

    if not isinstance(description, Option):
        click_type = _click_type(value_type, description.min, None, case_sensitive=True)
        return click.Argument([declared.name], type=click_type, nargs=-1 if is_list else 1, **settings)
    names = [declared.name, *(description.flags or ["--" + declared.name.replace("_", "-")])]
    settings["envvar"] = description.envvar
    settings["show_envvar"] = description.envvar is not None
    is_empty_default = default == "" and description.show_default is True
    settings["show_default"] = False if is_empty_default else description.show_default
    if value_type is bool:
        return click.Option(names, is_flag=True, **settings)
    click_type = _click_type(value_type, description.min, description.max, case_sensitive=description.case_sensitive)
    return _OptionWithRangeInWords(names, type=click_type, multiple=is_list, **settings)


def _click_type(value_type: type, lowest: float | None, highest: float | None, *, case_sensitive: bool) -> Any:
    has_range = lowest is not None or highest is not None
    if value_type is int and has_range:
        return _IntRange(None if lowest is None else int(lowest), None if highest is None else int(highest))
    if value_type is float and has_range:
        return _FloatRange(lowest, highest)
    if value_type is Path:
        return click.Path(path_type=Path)
    if issubclass(value_type, StrEnum):
        return _ChoiceByValue(list(value_type), case_sensitive=case_sensitive)
    return {str: click.STRING, int: _Integer(), float: click.FLOAT}[value_type]


class _Integer(click.ParamType[int]):
    """Also accepts `3.0`, which scripts produce when they compute a count."""

    name = "integer"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        value = re.sub(r"\.0+$", "", str(value))
        return click.INT.convert(value, param, ctx)


class _IntRange(click.IntRange):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        number = _Integer().convert(value, param, ctx)
        _check_range(self, number, param, ctx)
        return number


class _FloatRange(click.FloatRange):
    """Also rejects NaN, which passes Click's comparisons."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        number: float = click.FLOAT.convert(value, param, ctx)
        if math.isnan(number):
            self.fail(f"{value!r} is not a number.", param, ctx)
        _check_range(self, number, param, ctx)
        return number


def _check_range(
    limits: _IntRange | _FloatRange, number: float, param: click.Parameter | None, ctx: click.Context | None
) -> None:
    if (limits.min is not None and number < limits.min) or (limits.max is not None and number > limits.max):
        limits.fail(f"{number} is out of range: it must be {_range_text(limits)}.", param, ctx)


def _range_text(limits: _IntRange | _FloatRange) -> str:
    if limits.max is None:
        return f"at least {limits.min}"
    return f"at most {limits.max}" if limits.min is None else f"from {limits.min} to {limits.max}"


class _OptionWithRangeInWords(click.Option):
    """Shows "at least 1" in the help, where Click shows `x>=1`."""

    def get_help_extra(self, ctx: click.Context) -> click.types.OptionHelpExtra:
        extra = super().get_help_extra(ctx)
        if isinstance(self.type, _IntRange | _FloatRange):
            extra["range"] = _range_text(self.type)
        return extra


class _ChoiceByValue(click.Choice[StrEnum]):
    """Matches the members of an enum by their values. Click matches them by their names."""

    def normalize_choice(self, choice: object, ctx: click.Context | None) -> str:
        return str(choice) if self.case_sensitive else str(choice).upper()
