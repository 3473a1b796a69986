"""Shows and controls the connectors of a Kafka Connect cluster (`sprawl.connect.url`) through its REST API.

Connect usually has no users of its own, so the broker's ACLs apply: DESCRIBE on the cluster to see connectors, and
ALTER to change them. Values of settings that appear to be secrets are redacted.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote

from sprawl.base.contract.connectors import ConnectorAction, ConnectorStatus, ConnectorTask
from sprawl.base.contract.fields import LongText
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Operation
from sprawl.features.connect.workers import ConnectNotConfigured, ConnectUnavailable, ask_workers
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.http.problems import Problem

_SECRET: Final = re.compile(
    r"password|passwd|passphrase|secret|token|credential|jaas|private|user\.info|\bkey\b.*pem"
    r"|(api|keystore|account|shared|encryption)[._]?key\b",
    re.IGNORECASE,
)
_WITH_PASSWORD: Final = re.compile(
    r"://[^/?#\s@:]*:(?!\$\{)[^/?#\s@]+@|\b(password|pwd)=(?!\$\{)|PRIVATE KEY", re.IGNORECASE
)
"""Values such as `mongodb://ann:secret@db` and `jdbc:postgresql://db/shop?password=secret`."""
_HIDDEN: Final = "(hidden)"
_CONNECTORS_PER_YIELD: Final = 10
"""Connectors whose settings are scanned before yielding to the event loop."""


class ConnectorRoutes(HttpRoutes):
    @route("GET", "/v1/connectors", problems=(409, 501))
    async def list_connectors(self, call: ApiCall) -> list[ConnectorStatus]:
        """Connectors of the Kafka Connect cluster at `sprawl.connect.url`."""
        self._cluster.require(call.caller, Operation.DESCRIBE)
        found = await self._ask("GET", "/connectors?expand=status&expand=info")
        return [_connector(name, found[name]) async for name in cooperatively(sorted(found), _CONNECTORS_PER_YIELD)]

    @route("POST", "/v1/connectors/{connector}", problems=(404, 501))
    async def control_connector(self, call: ApiCall, connector: str, body: ConnectorAction) -> None:
        """Restart, pause, resume or stop."""
        self._cluster.require(call.caller, Operation.ALTER)
        path, action = f"/connectors/{quote(connector, safe='')}", body.action
        if action == "restart":
            await self._ask("POST", f"{path}/restart?includeTasks=true")
        else:
            await self._ask("PUT", f"{path}/{action}")
        self._audit(call, connector, action)

    @route("PUT", "/v1/connectors/{connector}/config", problems=(404, 409, 422, 501))
    async def configure_connector(self, call: ApiCall, connector: str, body: dict[str, LongText | None]) -> None:
        """Create a connector, or replace its configuration."""
        self._cluster.require(call.caller, Operation.ALTER)
        path = f"/connectors/{quote(connector, safe='')}/config"
        config = dict(body)
        if _HIDDEN in config.values():
            before = await self._ask("GET", path)
            config = {name: before.get(name) if value == _HIDDEN else value for name, value in config.items()}
        await self._ask("PUT", path, config)
        self._audit(call, connector, "configure")

    @route("DELETE", "/v1/connectors/{connector}", problems=(404, 409, 501))
    async def delete_connector(self, call: ApiCall, connector: str) -> None:
        """Delete a connector."""
        self._cluster.require(call.caller, Operation.ALTER)
        await self._ask("DELETE", f"/connectors/{quote(connector, safe='')}")
        self._audit(call, connector, "delete")

    def _audit(self, call: ApiCall, connector: str, action: str) -> None:
        audit = self._cluster.services.metadata.audit
        audit.done(call.caller, "connectors-changed", [f"{connector}: {action}"])

    async def _ask(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        url = self._cluster.services.present().sprawl_connect_url
        content = b"" if body is None else json.dumps(body).encode()
        try:
            answer = await ask_workers(url, self._cluster.runtime, method, path, content)
            found = json.loads(answer.body) if answer.body else None
        except ConnectNotConfigured as failure:
            raise Problem(501, str(failure)) from None
        except (ConnectUnavailable, ValueError) as failure:
            raise Problem(503, f"Kafka Connect: {failure}", Retry_After="1") from None
        if answer.status < 300:
            return found
        status = answer.status if answer.status in (404, 409) else 422 if answer.status < 500 else 503
        reason = found.get("message") if isinstance(found, dict) else None
        if not reason:
            reason = f"no reason given (HTTP status {answer.status}); check the worker's log"
            reason = "connector names cannot contain a slash" if "%2F" in path else reason
        raise Problem(status, f"Kafka Connect: {reason}")


def _is_secret(name: str, value: str) -> bool:
    """Returns True if a setting looks like a secret. A reference such as `${file:/run/secrets:password}` is not one."""
    return _WITH_PASSWORD.search(value) is not None or (_SECRET.search(name) is not None and not value.startswith("${"))


def _connector(name: str, found: Mapping[str, Any]) -> ConnectorStatus:
    status, info = found.get("status", {}), found.get("info", {})
    own = status.get("connector", {})
    return ConnectorStatus(
        name=name,
        type=info.get("type") if info.get("type") in ("source", "sink") else "unknown",
        state=str(own.get("state", "UNASSIGNED")),
        worker=str(own.get("worker_id", "")),
        trace=own.get("trace"),
        tasks=[
            ConnectorTask(task["id"], task["state"], task["worker_id"], task.get("trace"))
            for task in status.get("tasks", ())
        ],
        config={
            name: _HIDDEN if value and _is_secret(name, str(value)) else value
            for name, value in sorted(info.get("config", {}).items())
        },
    )
