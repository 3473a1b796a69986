"""The table of parsers that are fuzzed. A new parser of bytes from outside gets a line in one of these modules."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tools.fuzz.targets import (
    batches,
    coordinators,
    gossip,
    jaas,
    logins,
    messages,
    metadata,
    proxy_headers,
    rows,
    schemas,
    tables,
    telemetry,
    tier,
    write_ahead,
)
from tools.fuzz.verdicts import FuzzTarget

_MODULES: Final = (
    messages,
    batches,
    jaas,
    logins,
    proxy_headers,
    rows,
    gossip,
    metadata,
    coordinators,
    telemetry,
    tier,
    schemas,
    tables,
    write_ahead,
)
TARGETS: Final[Mapping[str, FuzzTarget]] = {each.name: each for module in _MODULES for each in module.TARGETS}
