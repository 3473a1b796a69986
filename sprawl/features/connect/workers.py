"""Calls the REST API of Kafka Connect's workers."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import HttpResult
from sprawl.records.schemas.errors import RegistryError, SchemaError
from sprawl.records.schemas.registry import RegistryUrl, ask_first
from sprawl.records.schemas.settings import registry_settings

_EXCEPTION: Final = re.compile(r"^(?:Caused by: )?(?:[\w$]++\.)*+([\w$]{0,80}(?:Exception|Error))\b", re.MULTILINE)


class ConnectUnavailable(Exception):
    """No worker gave a valid response."""


class ConnectNotConfigured(ConnectUnavailable):
    """`sprawl.connect.url` is empty or invalid."""


class _ReportedState(msgspec.Struct):
    state: str
    id: int | None = None
    trace: str | None = None


class _ReportedStatus(msgspec.Struct):
    connector: _ReportedState
    tasks: tuple[_ReportedState, ...] = ()


class _ReportedConnector(msgspec.Struct):
    status: _ReportedStatus | None = None


async def ask_workers(url: str, runtime: Runtime, method: str, path: str, body: bytes = b"") -> HttpResult:
    """Returns the response of the first worker that responds. Raises `ConnectUnavailable`."""
    try:
        settings = registry_settings({"schema.registry.url": url})
    except SchemaError:
        raise ConnectNotConfigured(
            "sprawl.connect.url is not a valid URL: use the form http://127.0.0.1:8083"
        ) from None
    if settings is None:
        raise ConnectNotConfigured(
            "set sprawl.connect.url to the address of Kafka Connect, such as http://127.0.0.1:8083"
        )
    try:
        return await ask_first([RegistryUrl(worker, settings, runtime) for worker in settings.urls], method, path, body)
    except RegistryError as problem:
        raise ConnectUnavailable(str(problem)) from None


async def failed_connectors(url: str, runtime: Runtime) -> dict[str, list[str]]:
    """Describes the failed parts of each connector that has any. Raises `ConnectUnavailable`."""
    response = await ask_workers(url, runtime, "GET", "/connectors?expand=status")
    if response.status != 200:
        raise ConnectUnavailable(f"the worker responded with HTTP status {response.status}")
    return await runtime.in_thread(lambda: _failures(response.body))


def _failures(body: bytes) -> dict[str, list[str]]:
    try:
        connectors = msgspec.json.decode(body, type=dict[str, _ReportedConnector])
    except (msgspec.DecodeError, ValueError, RecursionError) as problem:
        raise ConnectUnavailable(f"the response is not a list of connectors: {problem}") from None
    failures = {}
    for name, connector in connectors.items():
        parts = () if connector.status is None else (connector.status.connector, *connector.status.tasks)
        if failed := [_describe(part) for part in parts if part.state == "FAILED"]:
            failures[name] = failed
    return failures


def _describe(failed: _ReportedState) -> str:
    """Reports only the class of the root cause, because its message may quote records or passwords."""
    part = "the connector" if failed.id is None else f"task {failed.id}"
    exceptions = _EXCEPTION.findall(failed.trace or "")
    return f"{part} failed with {exceptions[-1]}" if exceptions else f"{part} failed"
