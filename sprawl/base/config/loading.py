"""Combines a broker's settings from the command line, environment variables, a file and defaults, in that order.

Returns a `BrokerConfig`, and a notice for each setting that has no effect. A `ConfigError` contains the key, the value,
the valid values and the source.
"""

from __future__ import annotations

import difflib
import re
import tomllib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import PASSWORD, STRING, ConfigError, split_list
from sprawl.base.config.ignored_settings import explain, inert_definitions
from sprawl.base.config.listeners import HTTP, address, is_for_one_of, name_of, plain_key
from sprawl.base.config.properties import PropertiesError, entries_and_errors, parse_properties, parse_value
from sprawl.base.config.tls import OUTDATED_TLS
from sprawl.base.config.topics import TOPIC_DEFINITIONS

_BETWEEN_NODES: Final = "inter.broker.listener.name"
_PLACEHOLDER: Final = re.compile(r"\$\{[^}]*\}")


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting as written in its source."""

    key: str
    value: str
    source: str


@dataclass(frozen=True, slots=True)
class Notice:
    """A key that was set and does nothing."""

    key: str
    source: str
    reason: str

    def __str__(self) -> str:
        return f"{self.key} ({self.source}): {self.reason}"


@dataclass(frozen=True, slots=True)
class Loaded:
    config: BrokerConfig
    notices: tuple[Notice, ...]

    @property
    def warning(self) -> str:
        """All notices as one text; empty if every key has an effect."""
        if not self.notices:
            return ""
        count = "1 setting has" if len(self.notices) == 1 else f"{len(self.notices)} settings have"
        return f"{count} no effect: " + "; ".join(str(notice) for notice in self.notices)


def load(
    *,
    file: tuple[str, str] | None = None,
    environment: Mapping[str, str] | None = None,
    arguments: Iterable[Setting] = (),
    host_name: Callable[[], str] | None = None,
    placeholders: Placeholders | None = None,
) -> Loaded:
    """Builds the configuration from the file, the environment and the arguments, in rising precedence.

    `file` is (path, text). `host_name` is called only if the name must be advertised. Raises `ConfigError`.
    """
    chosen, replaced = choose(() if file is None else parse_file(*file))
    for key, value, variable in settings_of(environment or {}):
        chosen[key] = Setting(key, value, variable)
    chosen |= {setting.key: setting for setting in arguments}
    if placeholders is not None:
        chosen = {key: filled_in(setting, placeholders) for key, setting in chosen.items()}
    config = configured(chosen)
    if host_name is not None and not all(endpoint.advertised_host for endpoint in config.all_endpoints):
        host = host_name()
        names = ",".join(
            f"{endpoint.name}://{address(endpoint.advertised_host or host, endpoint.advertised_port)}"
            for endpoint in config.all_endpoints
        )
        chosen["advertised.listeners"] = Setting("advertised.listeners", names, "the name of this host")
        config = configured(chosen)
    return Loaded(config, (*notices_of(chosen), *replaced, *closed_listeners(config)))


def choose(settings: Iterable[Setting]) -> tuple[dict[str, Setting], list[Notice]]:
    """Returns the last value of each key in a file, and notices about replaced ones."""
    chosen: dict[str, Setting] = {}
    replaced: list[Notice] = []
    for setting in settings:
        earlier = chosen.get(setting.key)
        if earlier is not None and earlier.value != setting.value:
            replaced.append(Notice(earlier.key, earlier.source, f"{setting.source} overrides it"))
        chosen[setting.key] = setting
    return chosen, replaced


def configured(chosen: Mapping[str, Setting]) -> BrokerConfig:
    """Checks the keys for misspellings, and builds the configuration. Raises `ConfigError`."""
    for setting in chosen.values():
        _check_spelling(setting)
    return BrokerConfig.of(
        {key: setting.value for key, setting in chosen.items()},
        {key: setting.source for key, setting in chosen.items()},
    )


def filled_in(setting: Setting, placeholders: Placeholders) -> Setting:
    """Resolves the placeholders in a setting, unless it is a command. Raises `ConfigError`."""
    if setting.key.endswith(".command"):
        return setting
    return replace(setting, value=placeholders.replaced(setting.key, setting.value, setting.source))


def parse_pair(text: str) -> Setting:
    """Parses the `key=value` argument of `--set`. Raises `ConfigError`."""
    key, separator, value = text.partition("=")
    if not separator or not key.strip():
        raise ConfigError("--set", text, "must be key=value, such as log.retention.hours=24.", "the command line")
    return Setting(key.strip(), value, "--set")


def is_toml(path: str) -> bool:
    """TOML if the name ends so, Java properties otherwise."""
    return path.lower().endswith(".toml")


def parse_file(path: str, text: str, wrong: list[ConfigError] | None = None) -> Iterator[Setting]:
    """Yields the settings of a TOML or properties file.

    Raises `ConfigError`, or adds it to `wrong` and continues if possible.
    """
    if is_toml(path):
        try:
            document = tomllib.loads(text)
        except tomllib.TOMLDecodeError as problem:
            message = f"not a TOML file: {problem}."
            if "overwrite" in str(problem):
                message += (
                    " A key is duplicated, or one key is a prefix of another. For a prefix, put both keys in quotes: "
                )
                message += '"max.connections" = 9 beside "max.connections.per.ip" = 3.'
            raise ConfigError(path, None, message) from None
        broker = document.pop("broker", {})
        if not isinstance(broker, dict):
            raise ConfigError("broker", str(broker), "must be a table: [broker].", path)
        within = [(f"broker.{key}", key, value) for key, value in _flat(broker)]
        for whole, key, value in [*((key, key, value) for key, value in _flat(document)), *within]:
            name = whole if whole in BROKER_DEFINITIONS else key  # to TOML, `broker.rack` is `rack` in that table
            try:
                yield Setting(name, _toml_text(name, value, path), path)
            except ConfigError as problem:
                if wrong is None:
                    raise
                wrong.append(problem)
        return
    for entry in entries_and_errors(text):
        if isinstance(entry, PropertiesError):
            error = ConfigError(path, None, f"not a properties file: {entry}.")
            if wrong is None:
                raise error
            wrong.append(error)
        else:
            yield Setting(entry.key, entry.value, f"{path}:{entry.line}")


def _flat(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in table.items():
        if isinstance(value, dict):
            yield from _flat(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


def _toml_text(key: str, value: Any, path: str) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str | int | float):
        return str(value)
    if isinstance(value, list) and all(isinstance(item, str | int) for item in value):
        return ",".join(str(item) for item in value)
    raise ConfigError(key, str(value), "must be a string, a number, true, false, or a list of strings.", path)


def _check_spelling(setting: Setting) -> None:
    """Rejects values that are valid but probably unintended. Raises `ConfigError`."""
    definition = BROKER_DEFINITIONS.get(plain_key(setting.key) or setting.key)
    if definition is None or setting.key.endswith(".command"):
        return
    problem, text = "", setting.value.strip()
    if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'":
        problem = "the quotes would be part of the value: remove them."
    elif _PLACEHOLDER.search(setting.value):
        problem = (
            "unresolved placeholder: only ${env:NAME}, ${file:PATH:KEY} and ${directory:DIR:FILE} are replaced, "
            "and only at broker startup."
        )
    elif " #" in setting.value and definition.type not in (STRING, PASSWORD):
        problem = "a comment after a value is part of the value: move the comment to a separate line."
    if problem:
        raise ConfigError(setting.key, "(hidden)" if definition.sensitive else setting.value, problem, setting.source)


def notices_of(chosen: Mapping[str, Setting]) -> Iterator[Notice]:
    """Keys without effect: unknown, without meaning here, or overruled by another key with the same meaning."""
    overruled, listeners = _overruled(chosen), _listener_names(chosen)
    for key, setting in chosen.items():
        plain = plain_key(key) or key
        definition = BROKER_DEFINITIONS.get(plain) or inert_definitions().get(plain)
        if definition is None:
            yield Notice(key, setting.source, _unknown(key))
        elif definition.inert:
            yield Notice(key, setting.source, definition.inert)
        elif plain == "ssl.enabled.protocols" and (old := sorted(OUTDATED_TLS.intersection(split_list(setting.value)))):
            yield Notice(key, setting.source, f"{', '.join(old)} are ignored, because they are not secure")
        elif key in overruled:
            yield Notice(key, setting.source, f"{overruled[key]} is also set and takes precedence")
        elif not is_for_one_of((*listeners, HTTP), key):
            known = ", ".join(listeners)
            yield Notice(key, setting.source, f"no listener has this name; write one of {known}, in lower case")
        elif key == _BETWEEN_NODES and setting.value.strip().lower() not in ("", *listeners):
            yield Notice(key, setting.source, f"no listener has this name; brokers connect to {listeners[0].upper()}")


def closed_listeners(config: BrokerConfig) -> Iterator[Notice]:
    """Controller listeners that stay closed, because the node can serve clients without them."""
    for listener in config.controller_listeners:
        if isinstance(listener, ConfigError):
            yield Notice(listener.key, listener.source, f"{listener.value} was not opened: {listener.problem}")


def _listener_names(chosen: Mapping[str, Setting]) -> list[str]:
    """Returns the names of the listeners in lower case, those for clients first."""
    values = {key: setting.value for key, setting in chosen.items()}
    texts = split_list(values["listeners"]) if "listeners" in values else BROKER_DEFINITIONS["listeners"].default
    assert isinstance(texts, tuple), "a list of listeners"
    controllers = {name.lower() for name in split_list(values.get("controller.listener.names", ""))}
    return sorted((name_of(text).lower() for text in texts), key=controllers.__contains__)


def _overruled(keys: Iterable[str]) -> dict[str, str]:
    """Returns settings that another one overrules. Among synonyms, the finer unit wins, as in Kafka."""
    overruled: dict[str, str] = {}
    present = set(keys)
    meanings = [[synonym.name for synonym in definition.synonyms] for definition in TOPIC_DEFINITIONS.values()]
    registries = ["sprawl.schema.registry.url", "confluent.schema.registry.url"]
    for names in [*meanings, ["log.dirs", "log.dir"], ["node.id", "broker.id"], registries]:
        first, *others = [name for name in names if name in present] or [""]
        overruled.update(dict.fromkeys(others, first))
    return overruled


def _unknown(key: str) -> str:
    if key in TOPIC_DEFINITIONS:
        synonyms = TOPIC_DEFINITIONS[key].synonyms
        if synonyms:
            return f"a topic setting; to set its default for all topics, use {synonyms[0].name}"
        return "a topic setting: set it on a topic"
    if (known := explain(key)) is not None:
        return known
    near = difflib.get_close_matches(key, [*BROKER_DEFINITIONS, *inert_definitions()], n=1)
    return f"unknown; did you mean {near[0]}?" if near else "unknown"


_PROVIDED: Final = re.compile(r"\$\{(env|file|directory):([^}:]*)(?::([^}]*))?\}")


class Placeholders:
    """Replaces placeholders in settings by secrets from outside, as Kafka's config providers do.

        ${env:NAME}             an environment variable
        ${file:PATH:KEY}        one key of a properties file
        ${directory:DIR:FILE}   the text of a file, such as a container's secret

    Only settings that a node is started with are replaced. A value that comes in a request never is, because it could
    make the node read any file. Errors name the placeholder, and never what it stands for.
    """

    def __init__(self, environment: Mapping[str, str], read: Callable[[str], str]) -> None:
        """Takes the sources of values. `read` returns the text of a file, or raises `ConfigError`."""
        self._environment = environment
        self._read = read

    def replaced(self, key: str, text: str, source: str) -> str:
        """Returns the text with its `${...}` placeholders resolved. Raises `ConfigError`."""
        if "${" not in text:
            return text
        return _PROVIDED.sub(lambda reference: self._value(reference, key, source), text)

    def _value(self, reference: re.Match[str], key: str, source: str) -> str:
        provider, path, name = reference[1], reference[2], reference[3]
        if provider == "env":
            value = self._environment.get(name or path)
        elif name is None:
            raise ConfigError(
                key, reference[0], f"{provider} needs a path and a name: ${{{provider}:PATH:NAME}}.", source
            )
        elif provider == "directory":
            return self._read(f"{path}/{name}").rstrip("\r\n")
        else:
            value = self._in_properties(path, name)
        if value is None:
            what = "this environment variable is not set" if provider == "env" else f"{path} has no key {name}"
            raise ConfigError(key, reference[0], f"{what}.", source)
        return value

    def _in_properties(self, path: str, name: str) -> str | None:
        try:
            return next((entry.value for entry in parse_properties(self._read(path)) if entry.key == name), None)
        except PropertiesError as problem:
            raise ConfigError(path, None, f"not a properties file: {problem}.") from None


_PREFIXES: Final = ("KAFKA_CFG_", "KAFKA_", "SPRAWL_")
"""Prefixes of Bitnami's image, of Kafka's image, and of Sprawl. Later ones take precedence."""
_NOT_SETTINGS: Final = re.compile(
    r"KAFKA_(HOME|VERSION|DEBUG|HEAP_OPTS|OPTS|JMX_.*|GC_LOG_OPTS|JVM_.*|LOG4J_.*|.*_LOG4J_.*|.*_OPTS)"
    r"|KAFKA_(CLUSTER_ID|KRAFT_CLUSTER_ID|ENABLE_KRAFT)"
    r"|SPRAWL_(HOME|VERSION|CONFIG|BOOTSTRAP|HTTP|PROFILE|COMPILE)"
)
"""Variables of start scripts, container images, the build and `sprawl-admin`, which are no broker settings."""
_SERVICE_LINK: Final = re.compile(
    r"(KAFKA|SPRAWL)_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)"
)
"""Matches variables that Kubernetes sets in each pod for a service named kafka or sprawl."""
_SERVICE_ADDRESS: Final = re.compile(r"(tcp|udp|sctp)://.*")


def settings_of(environment: Mapping[str, str]) -> Iterator[tuple[str, str, str]]:
    """Reads environment variables: `KAFKA_*` as Kafka's container image does, `KAFKA_CFG_*` and `SPRAWL_*`.

    Yields (key, value, variable), in rising precedence. Kafka's image appends its variables to a properties file, so a
    backslash in a value of `KAFKA_*` begins an escape. Raises `ConfigError`.
    """
    for prefix, variable, value in sorted(_ours(environment)):
        key = kafka_key(variable.removeprefix(_PREFIXES[prefix]))
        if not variable.startswith("SPRAWL_"):
            yield key, _decoded(key, value, variable), variable
        else:
            yield key if key in BROKER_DEFINITIONS else f"sprawl.{key}", value, variable


def _decoded(key: str, value: str, variable: str) -> str:
    """Decodes the backslash escapes in an environment variable. Raises `ConfigError`."""
    try:
        return parse_value(value)
    except PropertiesError as problem:
        message = f"a backslash begins an escape in this variable, so write each backslash twice ({problem})."
        raise ConfigError(key, "(hidden)", message, variable) from None


def _ours(environment: Mapping[str, str]) -> Iterator[tuple[int, str, str]]:
    """Yields settings with the number of their prefix."""
    for variable, value in environment.items():
        prefix = next((at for at, prefix in enumerate(_PREFIXES) if variable.startswith(prefix)), None)
        if prefix is None or _NOT_SETTINGS.fullmatch(variable) or _SERVICE_LINK.fullmatch(variable):
            continue
        if not (variable.endswith("_PORT") and _SERVICE_ADDRESS.fullmatch(value)):
            yield prefix, variable, value


def kafka_key(name: str) -> str:
    """Converts `LOG_RETENTION_MS` to `log.retention.ms`. Two underscores become one, and three become a dash."""
    parts = re.split(r"(_+)", name.lower())
    marks = {"_": ".", "__": "_", "___": "-"}
    return "".join(marks.get(part, part) for part in parts)


_LISTENERS: Final = ("listeners", "advertised.listeners")
_TOGETHER: Final = (
    {"log.dirs", "log.dir"},
    {"group.min.session.timeout.ms", "group.max.session.timeout.ms"},
    {"log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"},
)
"""Sets of settings whose errors depend on each other."""


@dataclass(frozen=True, slots=True)
class Checked:
    """Errors, settings without effect, and the number of effective settings of a file."""

    errors: tuple[ConfigError, ...]
    notices: tuple[Notice, ...]
    acting: int


def check_file(path: str, text: str, *, insecure: bool = False, placeholders: Placeholders | None = None) -> Checked:
    """Checks a whole settings file and reports all errors, whereas startup stops at the first.

    It runs the startup validation, removes the setting that failed, and repeats. `insecure` has the effect of
    `sprawl start --insecure`.
    """
    settings: list[Setting] = []
    errors: list[ConfigError] = []
    try:
        settings.extend(parse_file(path, text, errors))
    except ConfigError as problem:  # a TOML syntax error makes the whole file unreadable
        errors.append(problem)
    if insecure:
        settings.append(Setting("sprawl.insecure", "true", "--insecure"))
    chosen, replaced = choose(settings)
    if placeholders is not None:
        chosen = dict(_filled_in(chosen, placeholders, errors))
    errors += _errors(chosen)
    notices = tuple(notices_of(chosen))
    idle = {notice.key for notice in notices} | {error.key for error in errors}
    closed = () if errors else closed_listeners(configured(chosen))
    return Checked(tuple(errors), (*notices, *replaced, *closed), len(chosen.keys() - idle) - insecure)


def _filled_in(
    chosen: Mapping[str, Setting], placeholders: Placeholders, errors: list[ConfigError]
) -> Iterator[tuple[str, Setting]]:
    for key, setting in chosen.items():
        try:
            yield key, filled_in(setting, placeholders)
        except ConfigError as problem:
            errors.append(problem)


def _errors(chosen: Mapping[str, Setting]) -> Iterator[ConfigError]:
    left = dict(chosen)
    while True:
        try:
            configured(left)
        except ConfigError as problem:
            if problem.key in chosen and problem.key not in left:
                return  # the default fails too, which is not a second error
            yield problem
            rest = _without(left, problem)
            if rest == left:
                return
            left = rest
        else:
            return


def _without(settings: Mapping[str, Setting], problem: ConfigError) -> dict[str, Setting]:
    if problem.key not in _LISTENERS:
        gone = next((keys for keys in _TOGETHER if problem.key in keys), {problem.key})
        return {key: setting for key, setting in settings.items() if key not in gone}
    name = name_of(problem.value or "")
    kept = {
        key: [listener for listener in split_list(settings[key].value) if name_of(listener) != name]
        for key in _LISTENERS
        if key in settings
    }
    rest = {key: setting for key, setting in settings.items() if key not in kept}
    controllers = rest.get("controller.listener.names")
    others = {name_of(listener) for listener in split_list(controllers.value)} if controllers else set()
    if {name_of(listener) for listener in kept.get("listeners", ())} <= others:
        return {
            key: setting for key, setting in rest.items() if key != "controller.listener.names"
        }  # the default is right
    return rest | {key: replace(settings[key], value=",".join(some)) for key, some in kept.items() if some}
