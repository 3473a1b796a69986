"""Selects the registry requests that are audited: those that could break producers or consumers."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from typing import Final
from urllib.parse import unquote

from sprawl.base.contract.schemas import RestRequest, RestResponse
from sprawl.base.security.access import Requester
from sprawl.broker.events.event_log import SCHEMA_RULES_CHANGED, SCHEMAS_DELETED

RecordAudit = Callable[[Requester, str, Sequence[str]], None]
"""As `Audit.done`."""
_CHANGE: Final = re.compile(r"(?:/contexts/[^/]+)?/(config|mode|subjects)(?:/([^/]+)(?:/versions/([^/]+))?)?/?")
_SHOWN: Final = ("compatibility", "mode")
"""Fields whose values the event names. Others may have secrets."""


def audit_change(note: RecordAudit, requester: Requester, request: RestRequest, answer: RestResponse) -> None:
    method = request.method
    change = _CHANGE.fullmatch(re.sub("/+", "/", request.path)) if method in ("PUT", "DELETE") else None
    if change is None or answer.status != 200:
        return
    kind, subject, version = change.groups()
    name = unquote(subject or "(all subjects)")
    if kind == "subjects":
        note(requester, SCHEMAS_DELETED, [f"{name}, version {version}" if version else name])
    elif method == "DELETE":
        note(requester, SCHEMA_RULES_CHANGED, [f"{name}: {kind} removed"])
    else:
        fields = json.loads(answer.body)
        words = [f"{field}={value}" if field in _SHOWN else field for field, value in fields.items()]
        note(requester, SCHEMA_RULES_CHANGED, [f"{name}: {', '.join(words)}"])
