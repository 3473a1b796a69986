"""Sends alert changes to a webhook, in the format of Alertmanager's receivers.

Requests are sent one at a time. While the receiver is unreachable or returns server errors, the newest messages are
kept and retried. A message that it rejects is dropped after a few attempts.
"""

from __future__ import annotations

import asyncio
import json
import logging
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import SplitResult, unquote, urlsplit
from zlib import crc32

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.units import time_text
from sprawl.base.reporting.alerts import AlertState
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import basic_authorization, http_request

log = logging.getLogger(__name__)

_MAX_WAITING: Final = 100
_SECONDS: Final = 10.0
_PAUSE: Final = 30.0
_TRIES: Final = 5
_RETRIABLE: Final = frozenset({408, 425, 429})
"""Retriable HTTP statuses."""


class Webhook:
    def __init__(self, url: str, node: str, runtime: Runtime) -> None:
        """Validates the URL, and raises `ValueError` if it is invalid. `node` identifies this broker in messages."""
        self._url = urlsplit(url)
        if self._url.scheme not in ("http", "https") or not self._url.hostname:
            raise ValueError("it is not an http or https URL")
        self._node = node
        self._runtime = runtime
        self._waiting: deque[bytes] = deque(maxlen=_MAX_WAITING)
        self._wake = asyncio.Event()

    def notify(self, changes: Sequence[AlertState], now: float, now_ms: int) -> None:
        """Queues a message. `now` is the present monotonic time, which alerts use; `now_ms` is the same moment by the
        wall clock."""
        if changes:
            self._waiting.append(json.dumps(message(changes, self._node, now, now_ms)).encode())
            self._wake.set()

    async def run(self) -> None:
        """Sends queued messages until the node stops."""
        tries = 0
        while True:
            if not self._waiting:
                self._wake.clear()
                await self._wake.wait()
            first = self._waiting[0]
            try:
                async with asyncio.timeout(_SECONDS):
                    await post(self._runtime, self._url, first)
                done = True
            except _RefusedError as refusal:
                tries += 1
                done = tries >= _TRIES
                log.warning(
                    "alert webhook %s: message rejected: %s; %s",
                    self._url.hostname,
                    refusal,
                    "dropping it" if done else f"retrying in {_PAUSE:g} s",
                )
            except (OSError, ValueError) as problem:
                done = False
                log.warning(
                    "alert webhook %s: request failed, retrying in %g s: %s",
                    self._url.hostname,
                    _PAUSE,
                    str(problem) or repr(problem),
                )
            if done:
                tries = 0
                if self._waiting and self._waiting[0] is first:
                    self._waiting.popleft()
            else:
                await sleep(_PAUSE)


class _RefusedError(ValueError):
    """The receiver rejected the message, so retries are unlikely to help."""


def message(changes: Sequence[AlertState], node: str, now: float, now_ms: int) -> dict[str, Any]:
    """Returns the message in Alertmanager's webhook format, version 4."""
    labels = [_labels(change.alert, node) for change in changes]
    return {
        "version": "4",
        "groupKey": f"sprawl:{node}",
        "truncatedAlerts": 0,
        "receiver": "sprawl",
        "status": "firing" if any(change.firing for change in changes) else "resolved",
        "groupLabels": {"instance": node},
        "commonLabels": {name: value for name, value in labels[0].items() if all(own[name] == value for own in labels)},
        "commonAnnotations": {},
        "externalURL": "",
        "alerts": [
            {
                "status": "firing" if change.firing else "resolved",
                "labels": named,
                "annotations": {"summary": change.text(now)},
                "startsAt": time_text(now_ms - int((now - change.since) * 1000)),
                "endsAt": "0001-01-01T00:00:00Z" if change.firing else time_text(now_ms),
                "generatorURL": "",
                "fingerprint": f"{crc32(repr(named).encode()):016x}",
            }
            for change, named in zip(changes, labels, strict=True)
        ],
    }


def _labels(alert: Alert, node: str) -> dict[str, str]:
    return {
        "alertname": alert.kind,
        "severity": str(alert.level),
        "instance": node,
        "subject": alert.subject,
    }


async def post(runtime: Runtime, url: SplitResult, body: bytes) -> None:
    """Posts one message to the webhook.

    Raises `OSError`, `_RefusedError` for a non-retriable 4xx status, and `ValueError` for any other status outside 2xx.
    """
    headers = []
    if url.username is not None:
        headers.append(("Authorization", basic_authorization(unquote(url.username), unquote(url.password or ""))))
    answer = await http_request(runtime, "POST", url, body, max_bytes=0, headers=headers)
    if 400 <= answer.status < 500 and answer.status not in _RETRIABLE:
        raise _RefusedError(f"HTTP status {answer.status}")
    if not 200 <= answer.status < 300:
        raise ValueError(f"HTTP status {answer.status}")
