"""Reads Kafka client settings: `bootstrap.servers`, `security.protocol`, `sasl.*` and `ssl.*`.

An unsupported setting raises `BadSettings`, which suggests a replacement. Settings that do not concern the connection
are ignored, as in Java clients. `Profiles` stores the settings of clusters by name.
"""

from __future__ import annotations

import json
import re
import stat
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sprawl.admin.target import bootstrap_address, profiles_path
from sprawl.base.config.librdkafka_settings import java_settings
from sprawl.base.config.named_files import read_file
from sprawl.base.config.properties import PropertiesError, parse_properties
from sprawl.base.config.text_files import EncodingError, decode_text
from sprawl.base.wire.sasl import Credentials, credentials_in

if TYPE_CHECKING:
    import ssl


PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_SECRET: Final = re.compile(r"password|jaas|keystore\.key|token|secret|user\.info", re.IGNORECASE)
_URL_WITH_PASSWORD: Final = re.compile(r"://[^/@]*:[^/@]*@")


class BadSettings(ValueError):
    """Raised for settings that this client cannot apply."""


@dataclass(frozen=True, slots=True)
class ClientSettings:
    bootstrap: str | None = None
    tls: ssl.SSLContext | None = None
    credentials: Credentials | None = None


def read_settings(path: Path) -> dict[str, str]:
    """Reads a Java or librdkafka client's settings, and trims the values as Kafka does. Raises `BadSettings`."""
    return java_settings({name: value.strip() for name, value in read_properties(path).items()})


def read_properties(path: Path) -> dict[str, str]:
    """Reads a file of Java properties as it is. Raises `BadSettings`."""
    try:
        text = decode_text(read_file(str(path)), properties=True)
        return {entry.key: entry.value for entry in parse_properties(text)}
    except OSError as problem:
        raise BadSettings(f"{path}: {problem.strerror or problem}") from None
    except (PropertiesError, EncodingError) as problem:
        raise BadSettings(f"{path}: {problem}") from None


def has_secrets(given: Mapping[str, str]) -> bool:
    return any((_SECRET.search(name) and value) or _URL_WITH_PASSWORD.search(value) for name, value in given.items())


def client_settings(given: Mapping[str, str]) -> ClientSettings:
    """Parses a Kafka client's bootstrap, TLS and SASL settings. Raises `BadSettings`."""
    protocol = given.get("security.protocol", "PLAINTEXT").upper()
    if protocol not in PROTOCOLS:
        raise BadSettings(f"security.protocol={protocol}: must be one of {', '.join(PROTOCOLS)}")
    bootstrap = given.get("bootstrap.servers")
    try:
        for text in filter(str.strip, (bootstrap or "").split(",")):
            bootstrap_address(text)
    except ValueError as problem:
        raise BadSettings(f"bootstrap.servers: {problem}") from None
    tls = _tls(given) if protocol.endswith("SSL") else None
    if not protocol.startswith("SASL"):
        return ClientSettings(bootstrap, tls)

    try:
        return ClientSettings(bootstrap, tls, credentials_in(given))
    except ValueError as problem:
        raise BadSettings(str(problem)) from None


def _tls(given: Mapping[str, str]) -> ssl.SSLContext:
    from sprawl.base.security.key_stores import client_context

    try:
        return client_context(given)
    except (OSError, ValueError) as problem:
        raise BadSettings(f"the TLS settings cannot be used: {problem}") from None


_OWNER_ONLY: Final = 0o600


@dataclass(frozen=True, slots=True)
class Profiles:
    """Named clusters, in a TOML file under the user's configuration directory.

        current = "prod"

        [profiles.prod]
        "bootstrap.servers" = "broker-1:9092"
        "security.protocol" = "SASL_SSL"

    A profile is a set of settings of Kafka's Java clients. The file is created readable only by its owner. A file with
    secrets that others can read is rejected.
    """

    current: str | None = None
    by_name: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    def named(self, name: str) -> Mapping[str, str]:
        """Returns a profile's settings. Raises `BadSettings`."""
        if name not in self.by_name:
            known = ", ".join(sorted(self.by_name)) or "none"
            raise BadSettings(f"profile {name} does not exist; available: {known}")
        return self.by_name[name]


def profiles_file() -> Path:
    return Path(profiles_path())


def load(path: Path) -> Profiles:
    """Reads the profiles file, which must be private if it contains secrets. Raises `BadSettings`."""
    try:
        if not _exists(path):
            return Profiles()

        given = tomllib.loads(decode_text(path.read_bytes()))
        others = stat.S_IMODE(path.stat().st_mode) & 0o077
    except (OSError, ValueError) as problem:
        raise BadSettings(f"{path}: {problem}") from None
    tables = given.get("profiles", {})
    if not isinstance(tables, dict) or not all(isinstance(table, dict) for table in tables.values()):
        raise BadSettings(f"{path}: each profile must be a TOML table, such as [profiles.prod]")
    found = {name: {key: str(value) for key, value in table.items()} for name, table in tables.items()}
    if others and any(has_secrets(settings) for settings in found.values()):
        raise BadSettings(f"{path} contains secrets but is readable by other users: run chmod 600 {path}")
    current = given.get("current")
    return Profiles(current if isinstance(current, str) else None, found)


def _exists(path: Path) -> bool:
    """Returns True if the file exists, but False if the home directory belongs to another user, as after `sudo -u` and
    in containers."""
    try:
        return path.exists()
    except PermissionError:
        return False


def save(path: Path, profiles: Profiles) -> None:
    """Replaces the profiles file atomically, readable only by its owner. Raises `BadSettings`."""
    lines = [f"current = {_quoted(profiles.current)}"] if profiles.current else []
    for name, settings in sorted(profiles.by_name.items()):
        lines += ["", f"[profiles.{_quoted(name)}]"]
        lines += [f"{_quoted(key)} = {_quoted(value)}" for key, value in sorted(settings.items())]
    beside = path.with_suffix(".new")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        beside.unlink(missing_ok=True)
        beside.touch(mode=_OWNER_ONLY, exist_ok=False)
        beside.write_text("\n".join(lines) + "\n", encoding="utf-8")
        beside.replace(path)
    except OSError as problem:
        raise BadSettings(f"{path}: {problem.strerror or problem}") from None


def _quoted(text: str) -> str:
    """Quotes a TOML basic string, whose escapes differ from JSON's in only one character."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
