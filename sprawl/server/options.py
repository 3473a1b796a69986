"""Combines the options of `sprawl start` with the settings file and the environment.

Only this package reads them; the packages below get the resulting settings.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import BY_DEFAULT
from sprawl.base.config.loading import Loaded, Placeholders, Setting, is_toml, load, parse_pair
from sprawl.base.config.named_files import read_file
from sprawl.base.config.text_files import EncodingError, decode_text

USAGE: Final = 2
"""Exit code for wrong usage and wrong settings."""

HTTP_VARIABLE: Final = "SPRAWL_HTTP"
"""Names the HTTP address of a node, for `sprawl status` as for `sprawl-admin`."""
HTTP_ADDRESS: Final = "127.0.0.1:9644"
_HTTP_ABOVE: Final = 9644 - 9092
"""Distance of the usual HTTP port from the usual port of clients."""
STATUS_TIMEOUT: Final = 3.0
"""Seconds that `sprawl status` waits for a response."""

OTHER_PORTS: Final = (
    "Stop the process that uses the port, or choose other ports: --listeners and --http (LISTENERS= and HTTP= with "
    "make)"
)
"""The remedy for a port in use."""

KEYS: Final = {
    "data_dir": "log.dirs",
    "listeners": "listeners",
    "http": "sprawl.http.listener",
    "node_id": "node.id",
    "seeds": "sprawl.seeds",
    "secret_file": "sprawl.cluster.secret.file",
    "follow": "sprawl.follow",
    "follow_config": "sprawl.follow.config",
    "bucket": "sprawl.tier.url",
    "insecure": "sprawl.insecure",
}
"""The setting for each option of `sprawl start`."""
_WITH_BUCKET: Final = ("remote.log.storage.system.enable", "sprawl.tier.by.default")


def load_start(file: str | None, pairs: Iterable[str], options: Mapping[str, str | None]) -> Loaded:
    """Loads settings from file, environment, options and `--set` pairs. Raises `ConfigError`."""
    given = [
        Setting(KEYS[name], value, "--" + name.replace("_", "-"))
        for name, value in options.items()
        if value is not None
    ]
    if options.get("bucket"):
        given += [Setting(key, "true", "--bucket") for key in _WITH_BUCKET]
    load_with = partial(
        load,
        file=None if file is None else (file, read(file)),
        environment=os.environ,
        host_name=_host_name,
        placeholders=placeholders(),
    )
    given += map(parse_pair, pairs)
    loaded = load_with(arguments=given)
    if address := _default_http(loaded.config):
        return load_with(arguments=[*given, Setting(KEYS["http"], address, BY_DEFAULT)])
    return loaded


def _default_http(config: BrokerConfig) -> str:
    """Returns the HTTP address of a node whose settings name none; empty if there is no fitting port."""
    port = config.endpoints[0].port + _HTTP_ABOVE
    taken = {endpoint.port for endpoint in config.all_endpoints} | {http.port for http in config.http_listeners}
    fits = _HTTP_ABOVE < port < 2**16 and port not in taken
    return f"127.0.0.1:{port}" if fits and KEYS["http"] not in config.given else ""


def placeholders() -> Placeholders:
    """Returns the values of this process's environment and of files, for settings that refer to them."""
    return Placeholders(os.environ, read)


def _host_name() -> str:
    """Returns the host name with its domain, if it has one. Some systems are named localhost in `/etc/hosts`."""
    name = socket.getfqdn()
    return os.uname().nodename if name.startswith("localhost") else name


def read(file: str) -> str:
    """Returns the text of a settings file. Raises `ConfigError`."""
    try:
        return decode_text(read_file(file), properties=not is_toml(file))
    except (OSError, EncodingError) as problem:
        raise ConfigError(file, None, f"cannot be read: {problem}.") from None
