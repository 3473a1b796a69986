"""Writes the log to standard error, one line per event, and rate-limits repeated messages.

A client can trigger warnings as fast as it can send requests, so each call site logs only a few warnings or errors per
window. The rest are counted, and the count is logged when the window ends. Timestamps are in local time, with the UTC
offset.
"""

from __future__ import annotations

import asyncio
import logging
import re
import sys
from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final, TextIO

log = logging.getLogger(__name__)

_KEPT_CHARACTERS: Final = 512 * 1024
"""A few thousand lines. They become one response of the HTTP API, which must not block the event loop."""


def configure(level: str, stream: TextIO | None = None) -> logging.Handler:
    """Logs everything from `level` upwards to `stream` (default: standard error). Replaces earlier log handlers."""
    handler = _KeepingHandler(stream or sys.stderr)
    handler.setFormatter(_OneLine("%(asctime)s %(levelname)-7s %(name)s: %(message)s"))
    handler.addFilter(RateLimit())
    root = logging.getLogger()
    for old in root.handlers[:]:
        root.removeHandler(old)
    root.addHandler(handler)
    root.setLevel(level.upper())
    logging.raiseExceptions = False  # if the log's disk is full, logging errors must not fill it further
    return handler


def newest_lines() -> list[str]:
    """Returns the newest entries of this process's log, the oldest first. Empty before `configure`."""
    kept = [handler for handler in logging.getLogger().handlers if isinstance(handler, _KeepingHandler)]
    return list(kept[0].entries) if kept else []


class _KeepingHandler(logging.StreamHandler[TextIO]):
    """Writes entries to a stream, and keeps the newest ones for debug bundles."""

    def __init__(self, stream: TextIO) -> None:
        super().__init__(stream)
        self.entries: deque[str] = deque()
        self._characters = 0

    def format(self, record: logging.LogRecord) -> str:
        """Keeps the entry, too: `emit` formats each record once."""
        entry = super().format(record)
        self.entries.append(entry)
        self._characters += len(entry)
        while self._characters > _KEPT_CHARACTERS:
            self._characters -= len(self.entries.popleft())
        return entry


class _OneLine(logging.Formatter):
    """Escapes line breaks and control codes, because messages may contain text sent by clients."""

    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:  # noqa: N802
        return datetime.fromtimestamp(record.created, UTC).astimezone().isoformat(" ", "milliseconds")

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - the base class's name
        if not record.message.isprintable():
            record.message = "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in record.message)
        return super().formatMessage(record)


@dataclass(slots=True)
class _Window:
    began: float
    passed: int = 0
    held: int = 0


class RateLimit(logging.Filter):
    """Passes `burst` warnings or errors from each call site per `window` seconds, and counts the others."""

    def __init__(self, *, burst: int = 10, window: float = 10.0) -> None:
        super().__init__()
        self._burst = burst
        self._seconds = window
        self._windows: dict[tuple[str, int], _Window] = {}

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno < logging.WARNING or getattr(record, "unlimited", False):
            return True
        place = (record.pathname, record.lineno)
        window = self._windows.get(place)
        if window is None or record.created - window.began >= self._seconds:
            if window is not None:
                self._close(place, window, record.name, record.levelno)
            window = self._windows[place] = _Window(record.created)
        if window.passed < self._burst:
            window.passed += 1
            return True
        window.held += 1
        if window.held == 1:
            self._close_later(place, window, record)
        return False

    def _close_later(self, place: tuple[str, int], window: _Window, record: logging.LogRecord) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return  # without an event loop, the count is written with the next record from this call site
        loop.call_later(self._seconds, self._close, place, window, record.name, record.levelno)

    def _close(self, place: tuple[str, int], window: _Window, name: str, level: int) -> None:
        """Ends a window if it is still open, and logs the number of suppressed messages."""
        if self._windows.get(place) is not window:
            return
        del self._windows[place]
        if window.held:
            logging.getLogger(name).log(
                level, "%d similar messages suppressed in %.0f s", window.held, self._seconds, extra={"unlimited": True}
            )


PERIOD: Final = 60.0
_MAXIMUM: Final = 256


@dataclass(slots=True)
class _Occurrences:
    logged_at: float
    unlogged: int = 0


class LogLimiter:
    """Limits repeated log messages, because a broken peer could otherwise fill the log.

    `due` returns how often a problem occurred, at most once per period. The number of tracked problems is bounded;
    further ones are not logged.
    """

    def __init__(self, period: float = PERIOD) -> None:
        self._period = period
        self._occurrences: dict[Hashable, _Occurrences] = {}

    def due(self, what: Hashable, now: float) -> int:
        """Returns the occurrences since the last message, this one included; 0 if no message is due."""
        found = self._occurrences.get(what)
        if found is None:
            self._drop_old(now)
            if len(self._occurrences) >= _MAXIMUM:
                return 0
            self._occurrences[what] = _Occurrences(now)
            return 1
        found.unlogged += 1
        if now - found.logged_at < self._period:
            return 0
        times, found.unlogged, found.logged_at = found.unlogged, 0, now
        return times

    def _drop_old(self, now: float) -> None:
        for what, found in list(self._occurrences.items()):
            if now - found.logged_at >= 2 * self._period:
                del self._occurrences[what]


HIDDEN: Final = "(hidden)"
_WORDS: Final = r"password|passwd|passphrase|secret|token|credentials?|(?:api|access|private|secret|keystore)[-_. ]?key"
_SECRET_NAME: Final = re.compile(rf"(?:{_WORDS}|jaas\.config|user\.info)$", re.IGNORECASE)
_PRIVATE_KEY: Final = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)", re.DOTALL
)
_SIGNS: Final = (
    "://",
    "passw",
    "passphrase",
    "secret",
    "token",
    "credential",
    "key",
    "signature",
    "bearer",
    "authorization",
    "user_",
)
"""A prefilter: every line that a rule matches contains one of these, and checking them is 100 times faster."""
_RULES: Final = (
    (re.compile(r"(://)[^/\s\"'<>]*@"), rf"\1{HIDDEN}@"),
    (re.compile(r"(\bauthorization[\"']?\s*[:=]\s*)[^\r\n\"']+", re.IGNORECASE), rf"\1{HIDDEN}"),
    (re.compile(r"(\bbearer\s+)[\w.~+/=-]{8,}", re.IGNORECASE), rf"\1{HIDDEN}"),
    (
        re.compile(
            rf"((?:{_WORDS}|signature|\buser_\w+)[\"']?\s*[=:]\s*)"
            r"""(?:"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?|[^\s,;&"']+)""",
            re.IGNORECASE,
        ),
        rf"\1{HIDDEN}",
    ),
)
"""Patterns with their replacements."""


def without_secrets(value: Any) -> Any:
    """Removes secrets from JSON data that leave the cluster, such as debug bundles.

    The broker hides the settings that it knows as secret. These rules find others: passwords in URLs, login modules,
    assignments and headers, and private keys. A setting is an object with `name` and `value`, or a field.
    """
    if isinstance(value, str):
        return redacted(value)
    if isinstance(value, list):
        return [without_secrets(each) for each in value]
    if not isinstance(value, dict):
        return value
    secret = "value" in value and _is_secret(value.get("name"))
    return {
        key: HIDDEN
        if isinstance(inner, str) and inner and (_is_secret(key) or (secret and key in ("value", "default")))
        else without_secrets(inner)
        for key, inner in value.items()
    }


def redacted(text: str) -> str:
    if "PRIVATE KEY-----" in text:
        text = _PRIVATE_KEY.sub(HIDDEN, text)
    return "".join(_redacted_line(line) for line in text.splitlines(keepends=True))


def _redacted_line(line: str) -> str:
    lowered = line.lower()
    if any(sign in lowered for sign in _SIGNS):
        for pattern, replacement in _RULES:
            line = pattern.sub(replacement, line)
    return line


def _is_secret(name: object) -> bool:
    return isinstance(name, str) and _SECRET_NAME.search(name) is not None
