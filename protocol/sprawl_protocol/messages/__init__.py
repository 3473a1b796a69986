"""All messages of Kafka 4.4's protocol and their parts, by their schema names.

The first access imports `catalog.py`, and with it all messages. A client that needs only a few can import their
modules, such as `sprawl_protocol.messages.metadata`, in a tenth of the time.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sprawl_protocol.messages.catalog import *


def __getattr__(name: str) -> Any:
    if name.startswith("__"):
        raise AttributeError(name)
    catalog = import_module("sprawl_protocol.messages.catalog")
    globals().update({key: value for key, value in vars(catalog).items() if not key.startswith("_")})
    if name not in globals():
        raise AttributeError(f"there is no message {name}")
    return globals()[name]
