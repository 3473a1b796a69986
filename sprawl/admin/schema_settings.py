"""Selects a command's schema registry from `--schema-registry`, the environment, or the profile, in that order.

A profile that is selected by an option takes precedence over the environment. The settings have the names that
Confluent's clients use. In the environment, `schema.registry.url` is `SCHEMA_REGISTRY_URL`, and `basic.auth.user.info`
is `SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from os import environ
from typing import Annotated, Final

from sprawl.admin.client_settings import BadSettings, client_settings
from sprawl.admin.declarations import Option
from sprawl.admin.errors import wrong_usage
from sprawl.admin.which_cluster import properties_for, settings_typed
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.settings import PREFIX, URL, RegistrySettings, is_registry_setting, registry_settings

RegistryOption = Annotated[
    list[str] | None,
    Option(
        "--schema-registry",
        "--property",
        help="URL of an external schema registry. Repeat the option with `NAME=VALUE` for its client settings.",
        metavar="URL",
        show_default="SCHEMA_REGISTRY_URL, or schema.registry.url of the profile",
    ),
]
_VARIABLES: Final = PREFIX.upper().replace(".", "_")
_OF_LINES: Final = ("print.", "parse.", "key.separator")
"""Prefixes of properties that Kafka's console tools take for the lines of records."""
_SOURCE: Final = "basic.auth.credentials.source"
_INHERITED: Final = "SASL_INHERIT"


def registry_for(options: Sequence[str] | None, bootstrap: str) -> RegistrySettings | None:
    """Returns the registry's settings, or None for the built-in registry. Exits if they are invalid."""
    with wrong_usage(BadSettings, SchemaError):
        others = [_variables(environ), properties_for(bootstrap)]
        return registry_settings(chosen(_options(options or ()), *(reversed(others) if settings_typed() else others)))


def registry_of_profile(profile: Mapping[str, str]) -> RegistrySettings | None:
    """Returns the registry that belongs to a cluster. The environment counts only if the profile names none, because
    another registry has other schemas under the same ids. Raises `BadSettings`, `SchemaError`."""
    return registry_settings(chosen(profile, _variables(environ)))


def chosen(*sources: Mapping[str, str]) -> dict[str, str]:
    """Combines the registry's settings; the first source takes precedence.

    A source that names another registry is left out, so that its password is never sent to this one. Raises
    `BadSettings`.
    """
    found: dict[str, str] = {}
    for source in sources:
        own = {_full(name): value for name, value in source.items() if is_registry_setting(name)}
        if URL in own and URL in found and own[URL] != found[URL]:
            continue
        if own.get(_full(_SOURCE)) == _INHERITED and (login := client_settings(source).credentials) is not None:
            own[_full("basic.auth.user.info")] = f"{login.username}:{login.password}"
        found = own | found
    return found


def _full(name: str) -> str:
    return name if name.startswith(PREFIX) else PREFIX + name


def _options(texts: Sequence[str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for text in texts:
        name, separator, value = text.partition("=")
        if text.startswith(("http://", "https://")):
            found[URL] = text
        elif name.startswith(_OF_LINES):
            raise BadSettings(f"{name}: use --format keyed for keys, or --format json for complete records")
        elif not separator or not is_registry_setting(_full(name)):
            raise BadSettings(
                "--schema-registry accepts a URL, or NAME=VALUE such as basic.auth.user.info=USER:PASSWORD"
            )
        else:
            found[_full(name)] = value
    return found


def _variables(environment: Mapping[str, str]) -> dict[str, str]:
    return {
        PREFIX + name.removeprefix(_VARIABLES).lower().replace("_", "."): value
        for name, value in environment.items()
        if name.startswith(_VARIABLES) and value
    }
