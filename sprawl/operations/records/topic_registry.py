"""Finds a cluster's schemas without a registry URL: in its `_schemas` topic or, if `sprawl.schema.registry.url` refers
to an external registry, through its brokers."""

from __future__ import annotations

import json
import logging
from contextlib import aclosing
from typing import Final

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import HttpResult
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.configs import DEFAULT, KINDS
from sprawl.operations.errors import DENIED, NOT_FOUND, ClusterRefusedError
from sprawl.operations.offsets import leaders_of
from sprawl.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.operations.records.record_schemas import RecordSchemas
from sprawl.registry.state import RegistryState
from sprawl.registry.subject_access import RegistryCaller, SubjectAccess
from sprawl_protocol.messages import DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse

log = logging.getLogger(__name__)


async def schemas_of(cluster: HttpQueries, runtime: Runtime, timeout: float) -> RecordSchemas | None:
    """Returns the schemas that the console uses: the cluster's own, or those of `sprawl.schema.registry.url`. Returns
    None if the cluster has no schemas, or the user may not read them. Raises `ClusterRefusedError`, `ClientError`."""
    if await _uses_another(cluster):
        return RecordSchemas(NodesRegistry(cluster), runtime, timeout)
    if not await leaders_of(cluster, [SCHEMAS_TOPIC], all_there=False):
        return None
    return RecordSchemas(TopicRegistry(cluster), runtime, timeout)


async def _uses_another(cluster: ClusterQueries) -> bool:
    broker = (await cluster.brokers())[0]
    wanted = DescribeConfigsResource(
        resource_type=KINDS["broker"], resource_name=str(broker), configuration_keys=["sprawl.schema.registry.url"]
    )
    answer = await cluster.ask(DescribeConfigsRequest(resources=[wanted]), DescribeConfigsResponse, broker)
    return any(config.config_source != DEFAULT for config in answer.results[0].configs)


class NodesRegistry:
    """A `RegistryAddress`: the registry that the nodes use, which only they can log in to."""

    name: Final = "of this cluster"

    def __init__(self, cluster: HttpQueries) -> None:
        self._cluster = cluster

    async def get(self, target: str) -> HttpResult:
        """Sends a GET request to the registry through the cluster's HTTP API. Raises `OSError`."""
        try:
            answer = await self._cluster.http("GET", f"/v1/schema-registry{target}", answer=object)
        except ClusterRefusedError as problem:
            status = {NOT_FOUND: 404, DENIED: 403}.get(problem.exit_code)
            if status is None:
                raise OSError(str(problem)) from None
            return HttpResult(status, b"")
        return HttpResult(200, json.dumps(answer).encode())


class TopicRegistry:
    """A `RegistryAddress` that reads the `_schemas` topic."""

    name: Final = "of this cluster"

    def __init__(self, cluster: ClusterQueries) -> None:
        self._cluster = cluster
        self._state = RegistryState()
        self._reader: Reader | None = None

    async def get(self, target: str) -> HttpResult:
        """Serves a GET request from the topic's current content. Raises `OSError`."""
        from sprawl.registry.rest import RegistryApi  # most records have no schema

        try:
            if self._reader is None:
                start = await begins(self._cluster, SCHEMAS_TOPIC, None, StartPosition())
                self._reader = Reader(self._cluster, start, committed=True)
            async with aclosing(self._reader.records(follow=False)) as records:
                async for _, record in records:
                    self._apply(bytes(record.key or b""), record.value, record.timestamp)
        except (ClusterRefusedError, ClientError) as problem:
            raise OSError(str(problem)) from None
        path, _, query = target.partition("?")
        access = SubjectAccess(AllowAll(), RegistryCaller(ANONYMOUS))  # the user has read the whole topic
        answer = RegistryApi(self._state, "", "").answer(RestRequest("GET", path, query), access)
        return HttpResult(answer.status, answer.body.encode())

    def _apply(self, key: bytes, value: bytes | bytearray | memoryview | None, timestamp: int) -> None:
        try:
            self._state.apply(key, None if value is None else json.loads(bytes(value)), timestamp)
        except ValueError, KeyError, TypeError, AttributeError, RecursionError:
            log.debug("%s has a record that was not written by a schema registry: %.200r", SCHEMAS_TOPIC, key)
