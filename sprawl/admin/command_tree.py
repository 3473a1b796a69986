"""The command groups of `sprawl-admin`, which import a command's module only when the command is looked up."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from importlib import import_module
from itertools import islice
from typing import Any, Final

import click

from sprawl.admin.command_line import CommandGroup, TopLevelGroup
from sprawl.admin.kafka_flags import command_words, other_command, own_verb, verb_first
from sprawl.admin.output import shows_styles
from sprawl.admin.which_cluster import remember
from sprawl.base.contract.manifests import CommandEntry, HelpSection

_ANYWHERE: Final = ("--profile", "--command-config")
_OF_ALL_COMMANDS: Final = ("-o", "--output", "--timeout")
SCREENS: Final = "tui"
"""The default command."""
_OF_ITSELF: Final = frozenset(("--help", "--version", "--install-completion", "--show-completion"))
_BOOTSTRAP: Final = ("--bootstrap-server", "--bootstrap", "-b")


class ModuleGroup(CommandGroup):
    """A group whose commands are declared in modules. A module lists further modules of its package in `MORE`."""

    def __init__(self, name: str, modules: Sequence[str], **settings: Any) -> None:
        super().__init__(name, **settings)
        self._pending_modules = list(modules)

    def list_commands(self, ctx: click.Context) -> list[str]:
        while self._pending_modules:
            self._import_next()
        return super().list_commands(ctx)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        while self._pending_modules and cmd_name not in self._declared and cmd_name not in self.commands:
            self._import_next()
        return super().get_command(ctx, cmd_name)

    def _import_next(self) -> None:
        module = import_module(self._pending_modules.pop(0))
        self._pending_modules[:0] = [f"{module.__package__}.{name}" for name in getattr(module, "MORE", ())]
        self._declared |= module.app.declared

    def _adapted(self, function: Callable[..., None]) -> Callable[..., None]:
        from sprawl.admin.options import with_cluster  # imports the Kafka client, which `--help` does not need

        return with_cluster(function)


class Noun(ModuleGroup):
    """The commands for one kind of resource, such as `topic`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        noun = self.name or ""
        if not ctx.resilient_parsing and (replacement := other_command(noun, args)):
            ctx.fail(f"use this command instead of these Kafka tool flags: sprawl-admin {replacement}")
        return super().parse_args(ctx, verb_first(own_verb(noun, args), lambda: self.list_commands(ctx)))


class Root(TopLevelGroup, ModuleGroup):
    """Accepts global options anywhere in the line, and passes on a command's options that precede the command."""

    def __init__(
        self, name: str, entries: Sequence[CommandEntry], added_verbs: Sequence[tuple[str, str]], **settings: Any
    ) -> None:
        """Registers the commands.

        `added_verbs` pairs the name of a command with a module that declares further verbs for it.
        """
        super().__init__(name, [entry.module for entry in entries if not entry.has_verbs], **settings)
        self._entries = entries
        for entry in entries:
            if entry.has_verbs:
                modules = [entry.module, *(module for noun, module in added_verbs if noun == entry.name)]
                self.add_command(Noun(entry.name, modules, help=entry.summary))

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [entry.name for section in HelpSection for entry in self._entries if entry.section is section]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Lists the commands by task, before the options."""
        width = max(len(entry.name) for entry in self._entries)
        for section in HelpSection:
            with formatter.section(section.value):
                entries = [entry for entry in self._entries if entry.section is section]
                formatter.write_dl([(entry.name.ljust(width), entry.summary) for entry in entries])
        click.Command.format_options(self, ctx, formatter)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write_paragraph()
        formatter.write_text(self.epilog or "")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not shows_styles():
            ctx.color = False
        own: list[str] = []
        others: list[str] = []
        early: list[str] = []
        words = iter(args)
        for word in words:
            name, given, _ = word.partition("=")
            if word == "--":
                others += [*early, word, *words]
                early = []
            elif name in _ANYWHERE or (name in _BOOTSTRAP and (not others or ctx.resilient_parsing)):
                (own if name in _ANYWHERE else early).extend([word] if given else [word, *islice(words, 1)])
            elif name in _OF_ALL_COMMANDS and not others and not ctx.resilient_parsing:
                early.extend([word] if given else [word, *islice(words, 1)])
            else:
                others.append(word)
        first = next(iter(others), "-")
        others[:1] = [each for word in others[:1] for each in command_words(word)]
        if first.startswith("-") and first not in _OF_ITSELF and not ctx.resilient_parsing:
            others.insert(0, SCREENS)
        rest = super().parse_args(ctx, [*own, *others, *early])
        if ctx.resilient_parsing:  # the shell completes a word, and no command will be called
            address = early[-1].rpartition("=")[2] if early else ""
            remember(ctx.params["profile"], ctx.params["command_config"], address)
        return rest
