"""Setting names and limits of delay topics, which deliver their records to another topic when they are due."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

DELIVER_TO: Final = "sprawl.deliver.to"
DELIVER_AFTER: Final = "sprawl.deliver.after.ms"
KEY_CHECK: Final = "sprawl.deliver.key.check"
LONGEST_DELAY_MS: Final = 10 * 366 * 86_400_000
PROGRESS_GROUP: Final = "sprawl-delays-"
"""Prefix of the groups whose offsets track which records of a delay topic have been delivered."""


def target_of(settings: Mapping[str, str]) -> str:
    """Returns the target in settings that a client sent or a broker described; empty for all but delay topics."""
    return settings.get(DELIVER_TO, "").strip()
