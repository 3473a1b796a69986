"""A read-only Iceberg REST catalog, through which query engines find tables by name.

Users see the tables of the topics that they may read, and need bucket permissions for the files themselves. A broker
requests a commit before it returns a table, so that a query sees all records acknowledged before it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import parse_qs, unquote

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.features.tables.iceberg.table_metadata import TableVersion, until
from sprawl.features.tables.iceberg.topic_table import TopicTable
from sprawl_protocol.errors import ApiError

NAMESPACES: Final = ("topics", "invalid")
_READ_ENDPOINTS: Final = (
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
)

_NAMESPACE_SEPARATOR: Final = "\x1f"
"""Separates the levels of a namespace in a path."""
_MAX_REQUEST_DELAY_MS: Final = 1000
"""Longest time between the beginning of a query and its request."""


@dataclass(frozen=True, slots=True)
class CatalogError(Exception):
    """An error response of the catalog."""

    status: int
    kind: str
    """Name of an exception that Iceberg's clients know."""
    message: str


class RestCatalog:
    def __init__(
        self,
        tables: Callable[[str], Awaitable[TopicTable | None]],
        topics: Iterable[str],
        may_read: Callable[[str], bool],
        catch_up: Callable[[str], Awaitable[None]],
        now_ms: Callable[[], int],
        reader_settings: Callable[[], Awaitable[Mapping[str, str]]],
    ) -> None:
        """Creates the catalog as one user sees it.

        `topics` are the topics whose tables the user may read, and `may_read` checks a single one. `catch_up` waits
        until a table has the topic's current records, or raises `ApiError` or `ClientError`. `reader_settings` specify
        where the files are. A client's own settings take precedence, because it may reach the bucket at another
        address.
        """
        self._reader_settings = reader_settings
        self._now_ms = now_ms
        self._tables = tables
        self._topics = topics
        self._may_read = may_read
        self._catch_up = catch_up

    async def answer(self, method: str, path: str, query: str = "") -> Mapping[str, Any]:
        """Handles a request of the Iceberg REST API.

        `path` begins after `/v1/`. Raises `CatalogError`, `StoreError`.
        """
        if method not in ("GET", "HEAD"):
            raise CatalogError(
                403, "ForbiddenException", "the catalog is read-only, because only the cluster writes these tables"
            )
        match [unquote(part) for part in path.strip("/").split("/")]:
            case ["config"]:
                return {"defaults": await self._reader_settings(), "overrides": {}, "endpoints": list(_READ_ENDPOINTS)}
            case ["namespaces"]:
                [parent] = parse_qs(query).get("parent", [""])[:1]
                # Engines walk the tree of namespaces. These have none below them.
                return {"namespaces": [] if parent and _checked_namespace(parent) else [[part] for part in NAMESPACES]}
            case ["namespaces", name]:
                return {"namespace": [_checked_namespace(name)], "properties": {}}
            case ["namespaces", name, "tables"]:
                _checked_namespace(name)
                topics = sorted([part async for part in cooperatively(self._topics)])
                return {"identifiers": [{"namespace": [name], "name": part} for part in topics]}
            case ["namespaces", name, "tables", topic]:
                name, *parts = name.split(
                    _NAMESPACE_SEPARATOR
                )  # clients take the dots of a topic's name for levels of namespaces
                topic = ".".join([*parts, topic])
                return await self._table(name, topic, only_newest="refs" in parse_qs(query).get("snapshots", ()))
        raise CatalogError(404, "NoSuchEndpointException", f"there is no {path}")

    async def _table(self, namespace: str, topic: str, *, only_newest: bool) -> Mapping[str, Any]:
        """Loads a table.

        Spark first requests `topics.orders.snapshots` as an ordinary table, and treats it as a metadata table only if
        it is reported as missing.
        """
        asked_ms = self._now_ms()
        if namespace in NAMESPACES and self._may_read(topic):
            try:
                await self._catch_up(topic)
            except (ApiError, ClientError) as problem:
                reason = f"table {topic} lacks the topic's newest records: {problem}. Retry the query"
                raise CatalogError(503, "ServiceUnavailableException", reason) from None
            tables = await self._tables(topic)
            table = None if tables is None else tables.rows if namespace == NAMESPACES[0] else tables.invalid
            version = None if table is None else await table.newest()
            if table is not None and version is not None:
                content = version.content if not only_newest else {**version.content, "snapshots": _newest(version)}
                return {
                    "metadata-location": f"{table.location}/metadata/v{version.number}.metadata.json",
                    "metadata": _as_of(content, asked_ms - _MAX_REQUEST_DELAY_MS),
                    "config": {},
                }
        raise CatalogError(
            404,
            "NoSuchTableException",
            f"table {namespace}.{topic} does not exist, or you are not authorized to read it",
        )


def _newest(version: TableVersion) -> list[Mapping[str, Any]]:
    return [] if version.snapshot is None else [version.snapshot]


def _as_of(content: Mapping[str, Any], latest_ms: int) -> Mapping[str, Any]:
    """Returns the metadata with no snapshot later than this time.

    DuckDB reads the snapshot of the time at which the query began. It would miss the one that was made for the query.
    """
    return {**content, **{part: until(latest_ms, content[part]) for part in ("snapshots", "snapshot-log")}}


def _checked_namespace(namespace: str) -> str:
    if namespace not in NAMESPACES:
        raise CatalogError(
            404,
            "NoSuchNamespaceException",
            f"namespace {namespace} does not exist; the available namespaces are 'topics' and 'invalid'",
        )
    return namespace
