"""Translates the flags of Kafka's command-line tools, rpk and kcat to those of `sprawl-admin`.

For example, `topic create --topic orders --replication-factor 3` means `topic create orders --replicas 3`. A command's
own options take precedence, so the tables below apply only to flags that it lacks. If a flag belongs to another
command, the error shows that command.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

_MEANINGS: Final = {
    "--add-config": ("--set",),
    "--brokers": ("--bootstrap-server",),
    "--compression-codec": ("--compression",),
    "--config": ("--set",),
    "--delete-config": ("--unset",),
    "--entity-name": ("name",),
    "--entity-type": ("kind",),
    "--group": ("group", "groups"),
    "--max-messages": ("--count",),
    "--num": ("--count",),
    "--offset": ("--from",),
    "--partition": ("partition",),
    "--replication-factor": ("--replicas",),
    "--shift-by": ("--by",),
    "--topic": ("name", "names", "topic", "topics"),
    "--topic-config": ("--set",),
    "--transactional-id": ("--txn", "name"),
}
"""Options and arguments that a flag may stand for. Each command has at most one of the options."""
_LETTERS: Final = {
    "topic consume": {"-e": "--exit", "-n": "--count", "-o": "--output", "-p": "--partition", "-t": "--topic"},
    "topic create": {"-c": "--set"},
    "topic produce": {"-p": "--partition", "-t": "--topic"},
}
"""Short flags of rpk and kcat, by command. Other commands have other meanings for these letters."""
_DEFAULTS: Final = {
    "--all-topics": "--topic",
    "--exclude-internal": "--internal",
    "--exit": "--follow",
    "--from-beginning": "--from",
}
"""Flags that ask for the default of an option."""
_VERBS: Final = {"delete-offsets": "delete", "reset-offsets": "seek"}
"""Actions of Kafka's tools that have another name here."""
_OTHER_VERBS: Final = {
    ("cluster", "health"): "doctor",
    ("cluster", "info"): "describe",
    ("cluster", "metadata"): "describe",
    ("group", "ls"): "list",
    ("topic", "ls"): "list",
}
"""Verbs of rpk that have another name here."""
_KINDS: Final = {"brokers": "broker", "groups": "group", "topics": "topic"}
NOUNS: Final = {
    "acls": "acl",
    "brokers": "broker",
    "configs": "config",
    "console-consumer": "topic consume",
    "console-producer": "topic produce",
    "consumer-groups": "group",
    "delete-records": "topic trim",
    "features": "feature",
    "get-offsets": "partition describe",
    "groups": "group",
    "leader-election": "partition elect",
    "log-dirs": "broker describe",
    "metadata-quorum": "quorum describe",
    "partitions": "partition",
    "reassign-partitions": "partition move",
    "share-groups": "share",
    "topics": "topic",
    "transactions": "txn",
    "users": "user",
}
"""Names of Kafka's tools, and plurals that other tools have, for the commands of `sprawl-admin`."""
_PLURAL: Final = frozenset(("--add-config", "--delete-config"))
"""Flags whose value has several parts, with commas between them."""
_COMMAS: Final = re.compile(r",(?![^\[]*\])")
"""Matches commas outside of the brackets of a list: `a=[1,2],b=3`."""
_SET: Final = "use `sprawl-admin config alter topic {name} --set {value}`"
_ELSEWHERE: Final = {
    ("topic alter", "--add-config"): _SET,
    ("topic alter", "--config"): _SET,
    ("topic alter", "--delete-config"): "use `sprawl-admin config alter topic {name} --unset {value}`",
    (
        "topic consume",
        "--group",
    ): "this command does not join a group; use kafka-console-consumer for that (see `sprawl-admin shims`)",
    ("topic consume", "--output"): "use --from for the start position, or --format json for JSON output",
    ("topic describe", "--unavailable-partitions"): "use `sprawl-admin partition list --offline`",
    ("topic describe", "--under-replicated-partitions"): "use `sprawl-admin partition list --under-replicated`",
}
"""Hints for flags that a command does not support, by command and flag."""
_ACL_OPTIONS: Final = {
    "--topic": "--topic",
    "--group": "--group",
    "--transactional-id": "--txn",
    "--allow-host": "--host",
    "--deny-host": "--host",
}
_QUOTA_OPTIONS: Final = {"users": "--user", "clients": "--client", "ips": "--ip"}


def command_words(word: str) -> list[str]:
    """Returns the command for the first word, which may be the name of a tool: `kafka-topics.sh` is `topic`."""
    found = NOUNS.get(word.removeprefix("kafka-").removesuffix(".sh"))
    return [word] if found is None else found.split()


class KafkaFlagError(ValueError):
    """Raised for a flag that another command serves."""


@dataclass(frozen=True, slots=True)
class CommandShape:
    """The options and arguments of a command."""

    options: Mapping[str, bool]
    """True for options that take a value."""
    arguments: Sequence[str]

    def takes_value(self, word: str) -> bool:
        """Returns True if the next word is the value of this option, or of the last one in `-Fc 5`."""
        letters = [f"-{letter}" for letter in word[1:]] if word.startswith("-") else []
        return bool(letters) and [self.options.get(letter) for letter in letters] == [False] * (len(letters) - 1) + [
            True
        ]


def own_verb(noun: str, words: Sequence[str]) -> list[str]:
    """Replaces a verb of rpk: `cluster info` is `cluster describe`."""
    return [_OTHER_VERBS.get((noun, words[0]), words[0]), *words[1:]] if words else []


def verb_first(words: Sequence[str], verbs: Callable[[], Iterable[str]]) -> list[str]:
    """Converts `--topic orders --create` to `create --topic orders`."""
    if words and words[0].startswith("--") and words[0] not in ("--", "--help"):
        known = frozenset(verbs())
        for place, word in enumerate(words):
            verb = _VERBS.get(word[2:], word[2:])
            if word.startswith("--") and verb in known:
                return [verb, *words[:place], *words[place + 1 :]]
    return list(words)


def other_command(noun: str, words: Sequence[str]) -> str:
    """Returns the command for what `kafka-acls` and `kafka-configs` do with flags that this noun does not have. Empty:
    this noun serves them."""
    given: dict[str, list[str]] = {}
    flag = ""
    for word in words:
        if word.startswith("--"):
            flag, _, value = word.partition("=")
            given.setdefault(flag, []).extend([value] if value else [])
        elif flag:
            given[flag].append(word)
    if noun == "acl" and ("--add" in given or "--remove" in given):
        return _acl_command(given)
    kinds = [*given.get("--entity-type", ()), *(kind for kind in _QUOTA_OPTIONS if f"--{kind[:-1]}" in given)]
    if noun == "config" and kinds and kinds[0] in _QUOTA_OPTIONS:
        return _quota_command(given, kinds)
    if noun == "config" and "client-metrics" in kinds:
        return "client-metrics"
    return ""


def _acl_command(given: Mapping[str, Sequence[str]]) -> str:
    """Returns the equivalent of a `kafka-acls` call, with one command per principal."""
    denied = [_acl_words(given, each, denied=True) for each in given.get("--deny-principal", ())]
    allowed = [_acl_words(given, each, denied=False) for each in given.get("--allow-principal", ())]
    return " && sprawl-admin ".join([*allowed, *denied] or [_acl_words(given, "User:NAME", denied=False)])


def _acl_words(given: Mapping[str, Sequence[str]], principal: str, *, denied: bool) -> str:
    operations = ",".join(each.lower() for each in given.get("--operation", ())) or "all"
    if "--producer" in given:
        operations = "write,describe,create"
    elif "--consumer" in given:
        operations = "read,describe"
    words = [part for flag, name in _ACL_OPTIONS.items() for value in given.get(flag, ()) for part in (name, value)]
    words += ["--cluster"] if "--cluster" in given else []
    words += ["--prefixed"] if "prefixed" in map(str.lower, given.get("--resource-pattern-type", ())) else []
    words += ["--deny"] if denied else []
    if "--add" in given:
        return shlex.join(["acl", "create", principal, operations, *words])
    return shlex.join(["acl", "delete", "--principal", principal, "--operation", operations, *words])


def _quota_command(given: Mapping[str, Sequence[str]], kinds: Sequence[str]) -> str:
    """Returns the command for a user's password or quota, both of which `kafka-configs` changes as settings."""
    names = [*given.get("--entity-name", ()), *(value for kind in kinds for value in given.get(f"--{kind[:-1]}", ()))]
    if not names and "--describe" in given and "--entity-default" not in given:
        return "quota list"
    names += ["*"] * (len(kinds) - len(names))
    changes = [part for value in given.get("--add-config", ()) for part in split_settings(value)]
    if any(change.startswith("SCRAM-") for change in changes):
        return shlex.join(["user", "create", names[0]])
    whom = [part for kind, name in zip(kinds, names, strict=False) for part in (_QUOTA_OPTIONS[kind], name)]
    gone = [part for value in given.get("--delete-config", ()) for part in value.split(",")]
    words = [*(f"--set={change}" for change in changes), *(f"--unset={each}" for each in gone)]
    return shlex.join(["quota", "alter" if words else "list", *whom, *words])


def translated(words: Sequence[str], command: CommandShape, path: str) -> list[str]:
    """Returns the words with the command's own flags. `path` is such as `topic alter`. Raises `KafkaFlagError`."""
    plain: list[str] = []
    options: list[str] = []
    arguments: dict[str, list[str]] = {}
    refused: list[tuple[str, str]] = []
    rest = iter(words)
    for typed in rest:
        word = _spelled_out(typed, _LETTERS.get(path, {}))
        flag, has_value, value = word.partition("=")
        if word == "--":
            options += [*plain, word, *rest]
            plain = []
        elif len(word) > 2 and word[0] == "-" != word[1] and word[:2] not in command.options and command.arguments:
            raise KafkaFlagError(
                f"No such option: {word}. If a name begins with a dash, put the name last, after two dashes: -- {word}"
            )
        elif not flag.startswith("--"):
            found = [word, *islice(rest, 1 if command.takes_value(word) else 0)]
            (options if word.startswith("-") else plain).extend(found)
        elif flag in command.options:
            options += [word, *islice(rest, 1 if command.options[flag] and not has_value else 0)]
        elif (path, flag) in _ELSEWHERE:
            refused.append((flag, value or next(rest, "")))
        elif _DEFAULTS.get(flag) in command.options:
            continue
        elif flag == "--entity-default" and "name" in command.arguments:
            arguments["name"] = [""]
        elif own := [each for each in (*command.options, *command.arguments) if each in _MEANINGS.get(flag, ())]:
            given = [value] if has_value else list(islice(rest, 1))
            if own[0] in command.options:
                options += [text for part in _parts(flag, given) for text in (own[0], part)] or [word]
            else:
                arguments.setdefault(own[0], []).extend(_KINDS.get(each, each) for each in given)
        else:
            options.append(word)
    left = iter(plain)
    positional = [each for name in command.arguments for each in arguments.get(name) or islice(left, 1)]
    positional += left
    for flag, value in refused:
        name = next(iter(positional), "NAME")
        raise KafkaFlagError(f"{flag}: " + _ELSEWHERE[path, flag].format(name=name, value=value or "KEY=VALUE"))
    return [*positional, *options] if arguments else [*plain, *options]


def _spelled_out(word: str, letters: Mapping[str, str]) -> str:
    """Expands `-n` to `--count`, and `-n5` to `--count=5`. Other letters after a flag may be a name with a dash."""
    flag, value = word[:2], word[2:]
    if flag not in letters or (value and not value.isdecimal()):
        return word
    return f"{letters[flag]}={value}" if value else letters[flag]


def _parts(flag: str, given: Sequence[str]) -> list[str]:
    return [part for text in given for part in split_settings(text)] if flag in _PLURAL else list(given)


def split_settings(text: str) -> list[str]:
    """Splits `a=[1,2],b=3` into `a=1,2` and `b=3`."""
    pairs = [part.partition("=") for part in _COMMAS.split(text) if part.strip()]
    return [f"{key.strip()}{sign}{value.strip().removeprefix('[').removesuffix(']')}" for key, sign, value in pairs]
