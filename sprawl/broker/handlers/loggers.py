"""Exposes the broker's loggers as a config resource, with Kafka's level names.

Level changes last until the broker stops.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Final

from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation
from sprawl_protocol.errors import ApiError, ErrorCode

ROOT: Final = "root"
_LEVELS: Final = {
    "TRACE": logging.DEBUG,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERROR": logging.ERROR,
    "FATAL": logging.CRITICAL,
    "OFF": logging.CRITICAL + 10,
}


def levels() -> dict[str, str]:
    """Returns each logger's effective level, by name."""
    names = [ROOT, *sorted(logging.root.manager.loggerDict)]
    return {name: level_name(_logger(name).getEffectiveLevel()) for name in names}


def level_name(level: int) -> str:
    """Returns Kafka's name for a logging level."""
    for name in ("DEBUG", "INFO", "WARN", "ERROR", "FATAL"):
        if level <= _LEVELS[name]:
            return name
    return "OFF"


def change(changes: Sequence[ConfigChange], *, validate_only: bool) -> None:
    """Applies all level changes or none. Raises `ApiError`."""
    for change in changes:
        _check(change)
    if validate_only:
        return
    for change in changes:
        level = logging.NOTSET if change.value is None else _LEVELS[change.value]
        _logger(change.name).setLevel(level)


def _check(wanted: ConfigChange) -> None:
    if wanted.name != ROOT and wanted.name not in logging.root.manager.loggerDict:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Logger {wanted.name} does not exist.")
    match wanted.operation:
        case ConfigOperation.SET if wanted.value not in _LEVELS:
            raise ApiError(
                ErrorCode.INVALID_CONFIG,
                f"Cannot set the level of {wanted.name} to {wanted.value}; it must be one of {', '.join(_LEVELS)}.",
            )
        case ConfigOperation.DELETE if wanted.name == ROOT:
            raise ApiError(ErrorCode.INVALID_REQUEST, "Removing the level of the root logger is not allowed.")
        case ConfigOperation.APPEND | ConfigOperation.SUBTRACT:
            raise ApiError(
                ErrorCode.INVALID_REQUEST, f"{wanted.operation.name} is not allowed for a logger; use SET or DELETE."
            )


def _logger(name: str) -> logging.Logger:
    return logging.getLogger(None if name == ROOT else name)
