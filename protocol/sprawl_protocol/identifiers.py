"""Creates and formats the 128-bit IDs of clusters, directories and topics, as 22 characters like Kafka's."""

from __future__ import annotations

import base64
from collections.abc import Callable, Container
from typing import Final
from uuid import UUID

_RESERVED: Final = frozenset(UUID(int=number) for number in range(100))
"""IDs that Kafka reserves: for the metadata topic, and for unassigned, lost or migrating directories."""


def uuid_of(text: str) -> UUID:
    """Parses 22 characters of URL-safe base64. Raises `ValueError`."""
    return UUID(bytes=base64.urlsafe_b64decode(text + "=="))


def text_of(id_: UUID) -> str:
    return base64.urlsafe_b64encode(id_.bytes).decode().rstrip("=")


def new_uuid(token_bytes: Callable[[int], bytes], taken: Container[UUID] = ()) -> UUID:
    """Returns a random version 4 UUID whose text cannot be mistaken for a command-line option."""
    while True:
        made = UUID(bytes=token_bytes(16), version=4)
        if made not in _RESERVED and made not in taken and not text_of(made).startswith("-"):
            return made
