"""Settings of quotas, by Kafka's names. The quotas themselves are in the metadata (`kafka-configs`, `sprawl-admin
quota`)."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address
from typing import Final

from sprawl.base.config.definitions import INT, STRING, Allowed, at_least, setting

UNLIMITED: Final = 2**31 - 1
OPEN_FILES: Final = "the open file limit"
"""Source of a `max.connections` that reserves file descriptors for segments. No dynamic value may exceed it."""
_HOST_NAME: Final = re.compile(r"(?:[A-Za-z0-9_-]+\.)*(?![0-9]+\.?$)[A-Za-z0-9_-]+\.?", re.ASCII)
"""A name that ends in a number would be a mistyped address."""


@lru_cache(maxsize=16)
def counts_by_host(text: str) -> dict[str, int] | None:
    """Parses `host:count` pairs, split at the last colon because of IPv6. Returns None if the text is malformed."""
    counts: dict[str, int] = {}
    for item in filter(None, (part.strip() for part in text.split(","))):
        host, _, count = (part.strip() for part in item.rpartition(":"))
        address = usual_address(host.strip("[]"))
        if not re.fullmatch(r"[0-9]{1,10}", count, re.ASCII) or not (address or _HOST_NAME.fullmatch(host)):
            return None
        counts[address or host.lower()] = int(count)
    return counts


@lru_cache(maxsize=4096)
def usual_address(text: str) -> str | None:
    """Returns an IP address as sockets report it; None if `text` is not an address."""
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return str(getattr(address, "ipv4_mapped", None) or address)


@dataclass(frozen=True, kw_only=True)
class QuotaConfig:
    quota_window_num: int = setting(
        INT, 11, "Number of time windows over which a client's rate is averaged for quotas.", at_least(1)
    )
    quota_window_size_seconds: int = setting(
        INT, 1, "Length, in seconds, of each time window for client quotas.", at_least(1)
    )
    controller_quota_window_num: int = setting(
        INT,
        11,
        "Number of quota windows for partition creations and deletions. A client may use the quota of all windows in "
        "a single burst.",
        at_least(1),
    )
    controller_quota_window_size_seconds: int = setting(
        INT,
        1,
        "Length, in seconds, of each time window for the quota on partition creations and deletions.",
        at_least(1),
    )
    max_connections_per_ip_overrides: str = setting(
        STRING,
        "",
        "Connection limits for specific hosts, which override `max.connections.per.ip`: `ADDRESS:COUNT` or "
        "`NAME:COUNT`, separated by commas.",
        Allowed("a comma-separated list of HOST:COUNT", lambda value: counts_by_host(value) is not None),
        dynamic=True,
    )
    max_connection_creation_rate: int = setting(
        INT,
        UNLIMITED,
        "Maximum number of new connections that the broker accepts per second. Further connections wait. Limit one "
        "listener with `listener.name.NAME.max.connection.creation.rate`.",
        at_least(1),
        dynamic=True,
    )


@dataclass(frozen=True, slots=True)
class ListenerLimits:
    max_connections: int = UNLIMITED
    max_connection_creation_rate: int = UNLIMITED
