"""A broker's registry service, which responds to any request for the whole cluster.

The leader of `_schemas` holds the state and makes the decisions. Other brokers forward requests to it with the user's
principal, and its authorizer checks access. A broker imports the registry's code on the first request.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from sprawl.base.contract.schemas import ASK_REGISTRY, RestRequest, RestResponse
from sprawl.base.runtime.cooperative import InThread
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security.access import NODE, Authorizer, Principal, Requester
from sprawl.base.wire.client import ClientError, ConnectionLostError, NotConnectedError, TimedOutError
from sprawl.broker.internal_topics.common_topic import CommonTopic, TopicDependencies
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.routing.router import Router
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC
from sprawl.registry.audited_changes import RecordAudit, audit_change
from sprawl.registry.subject_access import RegistryCaller
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.base.runtime.http_get import HttpResult
    from sprawl.cluster.calls.node_calls import NodeCalls
    from sprawl.registry.leader import RegistryLeader

_FORBIDDEN: Final = 403
_SECONDS: Final = 10.0
"""Timeout for reaching the topic's leader. Clients' serializers wait longer."""
_PAUSE: Final = 0.1
"""Seconds between two tries."""
_MOVED: Final = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.BROKER_NOT_AVAILABLE,
)
"""Errors from a former or starting leader. A change with an unknown outcome is decided again."""
_POLLS: Final = 0.5
"""Seconds between checks that the target broker is still the leader."""
_LOOKUPS_BY_ID: Final = ("/schemas/ids/", "/schemas/guids/")
"""Requests that must never get a stale 404, because a deserializer then fails the record instead of retrying."""
_NO_LEADER: Final = f"{SCHEMAS_TOPIC} has no leader: start the brokers that have its replicas"
_NO_METADATA: Final = f"the broker has no current metadata for {SCHEMAS_TOPIC}: check its connection to the controller"


class RegistryService:
    def __init__(
        self,
        dependencies: TopicDependencies,
        router: Router,
        authorizer: Authorizer,
        in_thread: InThread,
        calls: NodeCalls,
        record_act: RecordAudit,
        back_up: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Creates the service. `back_up` puts new schemas into the cluster's backup."""
        self._back_up = back_up
        self._record_act = record_act
        self._quorum = dependencies.quorum
        self._topic = CommonTopic(SCHEMAS_TOPIC, dependencies, {"cleanup.policy": "compact"})
        self._log = KeyedLog(SCHEMAS_TOPIC, router, dependencies.clock)
        self._clock = dependencies.clock
        self._authorizer = authorizer
        self._in_thread = in_thread
        self._calls = calls
        self._leader: RegistryLeader | None = None

    @property
    def has_schemas(self) -> bool:
        """True once a schema was registered."""
        return self._topic.exists

    async def answer(self, requester: Requester, request: RestRequest) -> RestResponse:
        """Serves a request locally, or forwards it to the leader.

        Raises `ApiError`, `ClientError` if the leader of `_schemas` cannot be asked.
        """
        until = self._clock.monotonic() + _SECONDS
        while True:
            leader = self._leading_node()
            problem: Exception = ApiError(
                ErrorCode.LEADER_NOT_AVAILABLE, _NO_METADATA if leader is None else _NO_LEADER
            )
            try:
                if leader is None and any(lookup in request.path for lookup in _LOOKUPS_BY_ID):
                    await self._topic.confirm_absence()
                if leader in (None, self._quorum.node_id):
                    return await self.serve(requester, request)
                if leader >= 0:
                    return await self._ask_leader(leader, requester, request)
            except ApiError as refusal:
                if refusal.code not in _MOVED:
                    raise
            except ClientError as lost:
                if not _may_repeat(request, lost):
                    raise
                problem = lost
            if self._clock.monotonic() >= until:
                raise problem
            await sleep(_PAUSE)

    async def serve(self, requester: Requester, request: RestRequest) -> RestResponse:
        """Serves a request on the node that leads `_schemas`, or on any node while the topic does not exist.

        Raises `ApiError`.
        """
        if self._leader is None:
            await import_in_thread(self._in_thread, "sprawl.registry.leader")
            from sprawl.registry.leader import RegistryLeader  # takes 40 ms

            self._leader = self._leader or RegistryLeader(
                self._log, self._topic, self._quorum, self._authorizer, self._in_thread
            )
        answer = await self._leader.answer(requester, request)
        audit_change(self._record_act, requester, request, answer)
        if self._back_up is not None and request.method == "POST":
            await self._back_up()  # before the client produces records with this ID, which a restore may contain
        return answer

    async def _ask_leader(self, leader: int, requester: Requester, request: RestRequest) -> RestResponse:
        """Forwards a request to the leader. Stops waiting if that broker loses leadership, because it may be down."""
        asking = asyncio.ensure_future(self._calls.ask_node(leader, ASK_REGISTRY, request, requester))
        try:
            while not (await asyncio.wait({asking}, timeout=_POLLS))[0]:
                if self._leading_node() != leader:
                    raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return asking.result()
        finally:
            asking.cancel()

    def _leading_node(self) -> int | None:
        """Returns None while the topic does not exist, and -1 while it has no leader."""
        topic = self._quorum.image.topics.get(SCHEMAS_TOPIC)
        return None if topic is None else topic.partitions[0].leader


def _may_repeat(request: RestRequest, problem: ClientError) -> bool:
    """Returns True if a request may be retried after its leader failed.

    Only deletions respond differently to a retry.
    """
    if isinstance(problem, ConnectionLostError):
        return request.method != "DELETE" and not isinstance(problem, TimedOutError)
    return isinstance(problem, NotConnectedError)


class OwnRegistry:
    """A `RegistryAddress`."""

    name: Final = "of this cluster"

    def __init__(self, registry: RegistryService, node_id: int) -> None:
        self._registry = registry
        self._node = RegistryCaller(Principal(NODE, str(node_id)))
        """Asks for schemas on behalf of a user whose right to read the records was checked."""

    @property
    def has_schemas(self) -> bool:
        return self._registry.has_schemas

    async def admits(self, user: Requester, target: str) -> bool:
        """Returns False if the user may see no subject that has the schema. Raises `ApiError`, `ClientError`."""
        return (await self._ask(user, target)).status != _FORBIDDEN

    async def get(self, target: str) -> HttpResult:
        """Sends a GET request to the built-in registry. Raises `OSError`."""
        from sprawl.base.runtime.http_get import HttpResult

        try:
            answer = await self._ask(self._node, target)
        except (ApiError, ClientError) as problem:
            raise OSError(str(problem)) from None
        return HttpResult(answer.status, answer.body.encode())

    async def _ask(self, user: Requester, target: str) -> RestResponse:
        path, _, query = target.partition("?")
        return await self._registry.answer(user, RestRequest("GET", path, query))
