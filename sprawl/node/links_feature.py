"""Links: topics that follow another Kafka cluster. Nodes import the service when their cluster has a link."""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sprawl.config.identity import secret_in
from sprawl.handlers.forwarder import ask_controller
from sprawl.internal_topics.common_topic import NodeLane
from sprawl.links.homes.messages import LeaderQuestion, ListWrittenEnds, WrittenEnd, parse
from sprawl.links.verify.findings import LinkFinding, NodeFindings, RecordRange
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.groups_feature import GroupsFeature
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.node.records_feature import RecordsFeature
from sprawl.quorum.features import LINKS
from sprawl.quorum.image import ConfigKind, TopicIdPartition
from sprawl.runtime.late_imports import import_in_thread
from sprawl.security.access import CLUSTER, NODE, Operation, Principal, Requester, check_access
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.links.facts import MirrorGap
    from sprawl.links.orders import LinkOrders
    from sprawl.links.secrets import LinkSecrets
    from sprawl.links.service import LinkService
    from sprawl.links.verify.orders import VerifyOrders
    from sprawl.links.verify.verifier import LinkVerifier
    from sprawl.partitions.partition import Partition
    from sprawl.partitions.waiting import Appended
    from sprawl.wire.dispatch import RequestContext
    from sprawl_protocol.records import BatchHeader

log = logging.getLogger(__name__)

_WRITES: Final = "writes"
_FORWARD: Final = "forward"
ORDERS: Final = "links"
"""Internal method of the controller, for all requests about links."""
PROGRESS: Final = "link-progress"
"""Internal method of each node, for the partitions that it follows."""
VERIFY: Final = "link-verify"
"""Internal method of the controller, which compares both clusters."""
_NODE_FINDINGS: Final = "link-findings"
"""Internal method of each node, for its part of that comparison."""
FIRST_LINK: Final = "source"
"""Name of the link that `sprawl.follow` creates."""
_PAUSE: Final = 1.0
_PROMOTION: Final = "link-promotion"
"""Internal method of each node, for the partitions that it leads."""
_PROMOTION_SECONDS: Final = 15.0
_ORDER_SECONDS: Final = 10.0


class LinksFeature(NodeFeature):
    def __init__(
        self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature, groups: GroupsFeature
    ) -> None:
        self._node, self._metadata, self._records, self._groups = node, metadata, records, groups
        self.service: LinkService | None = None
        """Follows other clusters; None if this cluster has no links."""
        self.verifier: LinkVerifier | None = None
        self._verify_orders: VerifyOrders | None = None
        self._running = asyncio.Event()
        self._orders: LinkOrders | None = None
        self._changed = asyncio.Event()
        self._asking: set[tuple[int, int]] = set()
        """Nodes and lanes with a question. Each has its own lane, because producers wait for some answers."""
        node.quorum.subscribe(lambda before, after: self._changed.set())
        node.quorum.on_leadership(lambda in_charge: self._changed.set())
        metadata.internal_rpc.add(ORDERS, self._order)
        metadata.internal_rpc.add(VERIFY, self._verify)
        metadata.internal_rpc.add(_NODE_FINDINGS, self._tell_findings, any_node=True)
        metadata.internal_rpc.add(PROGRESS, self._progress, any_node=True)
        metadata.internal_rpc.add(_PROMOTION, self._answer_node, any_node=True)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"links": self._run()}

    async def _run(self) -> None:
        node = self._node
        if node.config.sprawl_follow or node.config.sprawl_follow_config:
            await self._create_first()
        await node.quorum.until(lambda image: bool(image.configs.get(ConfigKind.LINK)))
        await import_in_thread(node.runtime.in_thread, "sprawl.links.service")
        await import_in_thread(node.runtime.in_thread, "sprawl.links.verify.orders")
        from sprawl.links.follower import FollowerServices  # few clusters have links
        from sprawl.links.group_follower import GroupServices
        from sprawl.links.service import LinkService
        from sprawl.links.survey import survey
        from sprawl.links.verify.orders import VerifyOrders
        from sprawl.links.verify.verifier import LinkVerifier

        nodes = NodeLane(self._metadata.topic_dependencies, ORDERS, _ORDER_SECONDS)
        followers = FollowerServices(
            node.runtime.clock,
            self._raise_epochs,
            partial(self._mark, "stop", "mirror-stopped"),
            self._metadata.events.note,
            self._follows_start,
            partial(self._mark, "stale", "mirror-stale"),
            self._report_gap,
        )
        groups = GroupServices(
            node.identity.node_id,
            self._groups.service.coordinator,
            self._groups.service.topic,
            self._groups.share_states,
            self._groups.consumer_lag.ends,
            self._written,
            node.image,
            node.runtime.clock,
        )
        service = self.service = LinkService(
            node.quorum,
            self._metadata.controller,
            self._records.partitions,
            node.runtime,
            followers,
            groups,
            self._secrets(),
            lambda link, source: survey(self._metadata.controller.ground(), nodes, link, source),
        )
        metadata = self._metadata
        readers = NodeLane(metadata.topic_dependencies, VERIFY, _ORDER_SECONDS)
        verifier = self.verifier = LinkVerifier(
            node.quorum, metadata.controller, node.runtime, self._secrets(), readers, self._findings_of
        )
        self._verify_orders = VerifyOrders(verifier, metadata.controller, metadata.authorizer, metadata.audit.done)
        self._running.set()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(verifier.run())
            await service.run(self._changed)

    def lasting_findings(self) -> Mapping[str, Sequence[LinkFinding]]:
        """Returns the findings of each link for which an operator must act. Only the controller has some."""
        return {} if self.verifier is None else self.verifier.alerts()

    def _secrets(self) -> LinkSecrets:
        from sprawl.links.secrets import LinkSecrets

        runtime, path = self._node.runtime, self._node.config.secret_file
        secret = secret_in(runtime.files.read_bytes(path), path)
        return LinkSecrets(secret, self._node.identity.cluster_id, runtime.token_bytes)

    async def _create_first(self) -> None:
        """Creates the link that the settings ask for, unless the cluster has had a link before."""
        node = self._node
        try:
            settings = await node.runtime.in_thread(self._first_settings)
        except (OSError, ValueError) as problem:
            log.error("cannot follow another cluster: %s: %s", node.config.sprawl_follow_config, problem)
            return
        addresses = settings.get("bootstrap.servers", "")
        while not node.image().features.get(LINKS):
            try:
                await self._ask("create", link_name=FIRST_LINK, settings=settings)
            except (ApiError, ClientError) as problem:
                if isinstance(problem, ApiError) and problem.code is ErrorCode.DUPLICATE_RESOURCE:
                    return  # another node was quicker
                if isinstance(problem, ApiError) and not problem.code.retriable:
                    log.error("cannot follow %s: %s", addresses, problem)
                    return
                log.warning("cannot follow %s yet, retrying: %s", addresses, problem)
                await sleep(_PAUSE)
            else:
                return
        if not node.image().config(ConfigKind.LINK, FIRST_LINK):
            why = f"the link {FIRST_LINK} was deleted: `sprawl-admin link create`"
            log.info("not following %s, because %s", addresses, why)

    def _first_settings(self) -> dict[str, str]:
        """Raises `OSError`, `ValueError`."""
        config, read = self._node.config, self._node.runtime.files.read_bytes
        settings: dict[str, str] = {}
        if config.sprawl_follow_config:
            from sprawl.links.client_file import link_settings_of

            settings = link_settings_of(read(config.sprawl_follow_config), read)
        if config.sprawl_follow:
            settings["bootstrap.servers"] = ",".join(config.sprawl_follow)
        return settings

    async def _order(self, requester: Requester, fields: Mapping[str, Any]) -> Any:
        """Raises `ApiError`."""
        node = self._node
        if self._orders is None:
            await import_in_thread(node.runtime.in_thread, "sprawl.links.orders")
            from sprawl.links.orders import LinkOrders

            self._orders = LinkOrders(
                node.quorum,
                self._metadata.controller,
                self._metadata.authorizer,
                node.runtime,
                lambda: self.service,
                self._secrets(),
                NodeLane(self._metadata.topic_dependencies, ORDERS, _ORDER_SECONDS),
                self._ask_leader,
                self._metadata.audit.done,
                lambda: sorted(number for number, version in node.versions().items() if version.startswith("0.1.")),
            )
        return await self._orders.do(requester, fields)

    async def _verify(self, requester: Requester, fields: Mapping[str, Any]) -> Any:
        """Raises `ApiError`."""
        if self._node.image().configs.get(ConfigKind.LINK):
            await self._running.wait()
        if self._verify_orders is None:
            check_access(self._metadata.authorizer, requester, Operation.DESCRIBE, CLUSTER)
            raise ApiError(
                ErrorCode.RESOURCE_NOT_FOUND, f"There is no link {fields.get('link_name')!r}; there are: none."
            )
        return await self._verify_orders.do(requester, fields)

    async def _tell_findings(self, requester: Requester, fields: Mapping[str, Any]) -> Any:
        """Raises `ApiError`, `ClientError`."""
        check_access(self._metadata.authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        only_there = parse(fields.get("only_there", []), list[RecordRange])
        findings = await self._findings_of(str(fields["link_name"]), self._node.identity.node_id, only_there)
        return msgspec.to_builtins(findings)

    async def _findings_of(self, link: str, node: int, only_there: Sequence[RecordRange]) -> NodeFindings:
        """Raises `ApiError`, `ClientError`."""
        if node != self._node.identity.node_id:
            fields = {"link_name": link, "only_there": msgspec.to_builtins(only_there)}
            answer = await self._node.ask_node(node, _NODE_FINDINGS, fields, _PROMOTION_SECONDS, _NODE_FINDINGS)
            return parse(answer, NodeFindings)
        if self.service is None:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "no link runs here yet")
        return await self.service.findings(link, only_there)

    async def _report_gap(self, gap: MirrorGap) -> None:
        """Raises `ApiError`, `ClientError`."""
        me = Principal(NODE, str(self._node.identity.node_id))
        try:
            await ask_controller(
                self._metadata.controller_client, me, "", VERIFY, order="gap", gap=msgspec.to_builtins(gap)
            )
        except ApiError as refusal:
            if refusal.code is not ErrorCode.INVALID_REQUEST:
                raise
            log.warning("only an event names a gap of a mirror, because the controller is older: %s", refusal)

    async def _progress(self, requester: Requester, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Raises `ApiError`."""
        check_access(self._metadata.authorizer, requester, Operation.DESCRIBE, CLUSTER)
        mirrors = self.service
        if mirrors is None:
            return {"partitions": [], "written_back": [], "groups": []}
        return await mirrors.progress(str(fields["link_name"]))

    async def _answer_node(self, requester: Requester, fields: Mapping[str, Any]) -> list[Any]:
        """Raises `ApiError`."""
        check_access(self._metadata.authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        return await self._answer(fields)

    async def _answer(self, fields: Mapping[str, Any]) -> list[Any]:
        """Answers a `LeaderQuestion`. Both are JSON values. Raises `ApiError`."""
        if self.service is None:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "no link runs here yet")
        return await self.service.answer(fields)

    async def _written(self, link: str) -> dict[tuple[str, int], int]:
        ends: dict[tuple[str, int], int] = {}
        for node in [broker.id for broker in self._node.image().brokers.values() if not broker.fenced]:
            try:
                answer = parse(await self._ask_leader(node, ListWrittenEnds(link)), list[WrittenEnd])
            except (ApiError, ClientError) as problem:  # `link verify` names the groups whose positions wait
                log.debug("link %s: node %d does not tell what it has written back: %s", link, node, problem)
            else:
                ends |= {written.place: written.end for written in answer}
        return ends

    async def _ask_leader(self, node: int, question: LeaderQuestion) -> list[Any]:
        """Returns a node's `_answer`. Raises `ApiError`, `ClientError`."""
        fields = msgspec.to_builtins(question)
        if node == self._node.identity.node_id:
            return await self._answer(fields)
        lane = next(lane for lane in count() if (node, lane) not in self._asking)
        self._asking.add((node, lane))
        try:
            answer: list[Any] = await self._node.ask_node(
                node, _PROMOTION, fields, _PROMOTION_SECONDS, f"{_PROMOTION} {lane}"
            )
        finally:
            self._asking.remove((node, lane))
        return answer

    async def _ask(self, order: str, **fields: Any) -> Any:
        """Asks the controller as this node. Raises `ApiError`, `ClientError`."""
        me = Principal(NODE, str(self._node.identity.node_id))
        return await ask_controller(self._metadata.controller_client, me, "", ORDERS, order=order, **fields)

    async def _raise_epochs(self, least: Mapping[TopicIdPartition, int]) -> None:
        """Raises `ApiError`, `ClientError`."""
        await self._ask("raise", epochs=[(str(topic_id), index, epoch) for (topic_id, index), epoch in least.items()])

    async def _mark(self, order: str, event: str, partition: Partition, reason: str) -> None:
        """Raises `ApiError`, `ClientError`."""
        await self._ask(order, topic=partition.topic, reason=reason)
        self._metadata.events.note(event, partition.topic, reason)

    def _follows_start(self, topic: str) -> bool:
        from sprawl.quorum.mirrors import follows_retention

        return follows_retention(self._node.image().config(ConfigKind.TOPIC, topic))

    def pass_on(
        self,
        partition: Partition,
        records: memoryview,
        header: BatchHeader,
        append_here: Callable[[], Appended],
        seconds: float,
        context: RequestContext,
    ) -> Appended | None:
        """Passes a batch for a mirror on to its source (`ProduceHandlers`). Raises `ApiError`."""
        config = partition.config
        is_held = partition.replica.holds_producers
        if not partition.leading or not (config.sprawl_link or is_held) or config.sprawl_link_stopped:
            return None
        writes = self._node.image().config(ConfigKind.LINK, config.sprawl_link).get(_WRITES)
        if config.sprawl_link and writes != _FORWARD:
            return None
        if config.sprawl_link and header.is_transactional:
            raise ApiError(
                ErrorCode.POLICY_VIOLATION,
                f"{partition.topic} follows another cluster, which does not know the transactions of this one: produce "
                "there, or promote the topic first",
            )
        forwarder = None if self.service is None else self.service.forwarder_of(partition)
        if forwarder is None:
            refusal = ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"{partition}: the link does not run now: retry")
            partition.rejected.note(header, refusal, self._node.runtime.clock.monotonic())
            raise refusal
        return forwarder.pass_on(partition, records, header, append_here, seconds, context)
