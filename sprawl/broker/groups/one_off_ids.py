"""Recognizes the IDs of groups that are used only once."""

from __future__ import annotations

import re
from typing import Final

_CONSOLE_TOOL: Final = re.compile(r"(consumer-)?(console|perf)-(share-)?consumer\b|(kcat|kafkacat|sprawl-admin)$")
_GENERATED: Final = re.compile(r"(?<![0-9a-z])[0-9a-f]{8,}(?![0-9a-z])", re.IGNORECASE)


def is_console_name(name: str) -> bool:
    """Returns True for the group ID or client ID of a command-line consumer."""
    return _CONSOLE_TOOL.match(name) is not None


def has_generated_id(group: str) -> bool:
    """Returns True for an ID with a UUID, a random number or a timestamp. Its application returns under another ID."""
    return not group.startswith("connect-") and _GENERATED.search(group) is not None


def has_one_off_id(group: str) -> bool:
    return is_console_name(group) or has_generated_id(group)
