"""Reads the registry's settings as Confluent's clients name them: `schema.registry.url`, `basic.auth.user.info`, ...

Names may have the prefix `schema.registry.` or not. Files are those of Java's clients (`ssl.truststore.location`) or of
librdkafka's (`ssl.ca.location`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import SplitResult, unquote, urlsplit

from sprawl.base.config.librdkafka_settings import java_settings
from sprawl.base.runtime.http_get import basic_authorization
from sprawl.records.schemas.errors import SchemaError

if TYPE_CHECKING:
    import ssl

PREFIX: Final = "schema.registry."
URL: Final = "schema.registry.url"
_LOGIN: Final = ("basic.auth.", "bearer.auth.")
_HEADERS: Final = {
    "bearer.auth.logical.cluster": "target-sr-cluster",
    "bearer.auth.identity.pool.id": "Confluent-Identity-Pool-Id",
}
"""Headers that Confluent Cloud wants with a token."""


@dataclass(frozen=True, slots=True)
class RegistrySettings:
    urls: tuple[SplitResult, ...]
    """Addresses to ask, in this order. They have no password."""
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    tls: ssl.SSLContext | None = None
    """None trusts the system's CAs."""


def is_registry_setting(name: str) -> bool:
    return name.startswith((PREFIX, *_LOGIN))


def registry_settings(given: Mapping[str, str]) -> RegistrySettings | None:
    """Returns None if no registry is named. Raises `SchemaError`."""
    own = {name.removeprefix(PREFIX): value for name, value in given.items() if is_registry_setting(name)}
    places = [each.strip() for each in own.get("url", "").split(",") if each.strip()]
    if not places:
        return None
    urls = [_url(place) for place in places]
    user = next((url for url in urls if url.username is not None), None)
    headers = _login(own, None if user is None else f"{unquote(user.username or '')}:{unquote(user.password or '')}")
    bare = tuple(url._replace(netloc=url.netloc.rpartition("@")[2]) for url in urls)
    return RegistrySettings(bare, tuple(headers.items()), _tls(own))


def _url(text: str) -> SplitResult:
    """Parses a registry URL. Raises `SchemaError`, which omits the URL because it may contain a password."""
    try:
        found = urlsplit(text)
        valid = found.scheme in ("http", "https") and found.hostname and found.port != 0
    except ValueError:
        valid = False
    if not valid:
        raise SchemaError(f"{URL} is not a valid URL, such as http://127.0.0.1:8081")
    return found


def _login(own: Mapping[str, str], of_url: str | None) -> dict[str, str]:
    """Returns the authentication headers. Raises `SchemaError`."""
    token, user = own.get("bearer.auth.token"), own.get("basic.auth.user.info") or of_url
    source = own.get("bearer.auth.credentials.source", "STATIC_TOKEN")
    if source != "STATIC_TOKEN":
        raise SchemaError(
            f"bearer.auth.credentials.source={source}: only STATIC_TOKEN is supported, with bearer.auth.token"
        )
    if token and own.get("basic.auth.user.info"):
        raise SchemaError("basic.auth.user.info and bearer.auth.token are both set: use only one of them")
    if token:
        more = {header: own[name] for name, header in _HEADERS.items() if own.get(name)}
        return {"Authorization": f"Bearer {_one_line('bearer.auth.token', token)}", **more}
    if not user:
        return {}
    if ":" not in user:
        raise SchemaError("basic.auth.user.info must be USER:PASSWORD")
    return {"Authorization": basic_authorization(*user.split(":", 1))}


def _one_line(name: str, secret: str) -> str:
    """Returns the trimmed secret. Raises `SchemaError` if it is not valid in an HTTP header."""
    if not secret.strip().isascii() or not secret.strip().isprintable():
        raise SchemaError(f"{name} contains characters that are not valid in a token")
    return secret.strip()


def _tls(own: Mapping[str, str]) -> ssl.SSLContext | None:
    given = {name: value for name, value in own.items() if name.startswith("ssl.") and value}
    if not given:
        return None
    from sprawl.base.security.key_stores import client_context

    try:
        return client_context(java_settings(given))
    except (OSError, ValueError) as problem:
        raise SchemaError(f"the settings {PREFIX}ssl.* cannot be used: {problem}") from None
