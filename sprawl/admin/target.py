"""The cluster that a command connects to, and the environment variables and files that select it."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from os import environ
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import ssl

    from sprawl.base.wire.sasl import Credentials


VARIABLE: Final = "SPRAWL_BOOTSTRAP"
"""Names the brokers if no option does."""
PROFILE_VARIABLE: Final = "SPRAWL_PROFILE"
HTTP_VARIABLE: Final = "SPRAWL_HTTP"
HERE: Final = "127.0.0.1:9092"


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster to ask, and the time to wait."""

    bootstrap: tuple[str, ...]
    timeout: float
    tls: ssl.SSLContext | None = None
    credentials: Credentials | None = None
    http: str = ""
    """The HTTP address to ask; empty: that of a broker."""


def bootstrap_servers(typed: str | None, of_settings: str | None, *, settings_typed: bool) -> str:
    """Returns the addresses of the brokers.

    Options take precedence over variables, and variables over the default profile. `of_settings` is the address in the
    profile or file, which an option may have named.
    """
    return typed or (settings_typed and of_settings) or environ.get(VARIABLE) or of_settings or HERE


def bootstrap_address(text: str) -> tuple[str, int]:
    """Parses HOST:PORT with an optional listener prefix, as Java clients do. Raises `ValueError`."""
    from sprawl.base.config.listeners import split_address  # `--help` does not need the settings

    host, port = split_address(text)
    if not host or port is None:
        raise ValueError(f"{text}: expected a bootstrap address as host:port, such as 127.0.0.1:9092.")
    return host, port


def profiles_path() -> str:
    """Returns the path of the file with the clusters' names, whether it exists or not."""
    if sys.platform == "darwin":
        directory = "~/Library/Application Support"
    else:
        directory = environ.get("XDG_CONFIG_HOME") or "~/.config"
    return str(Path(directory).expanduser() / "sprawl" / "profiles.toml")
