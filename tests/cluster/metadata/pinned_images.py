"""A metadata image of three current brokers."""

from __future__ import annotations

from dataclasses import replace

from sprawl.cluster.metadata.features import REGISTERED
from tests.cluster.controller.placed import at, placed

_PLACED = placed(at([1, 2, 3], 1, [1, 2, 3]))
IMAGE = replace(
    _PLACED,
    brokers={id_: replace(broker, features=REGISTERED) for id_, broker in _PLACED.brokers.items()},
)
