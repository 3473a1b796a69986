"""Metadata images with and without brokers that support pinned topics."""

from __future__ import annotations

from dataclasses import replace

from sprawl.cluster.metadata.features import REGISTERED
from tests.cluster.controller.placed import at, placed

WITH_OLDER_BROKERS = placed(at([1, 2, 3], 1, [1, 2, 3]))
IMAGE = replace(
    WITH_OLDER_BROKERS,
    brokers={id_: replace(broker, features=REGISTERED) for id_, broker in WITH_OLDER_BROKERS.brokers.items()},
)
