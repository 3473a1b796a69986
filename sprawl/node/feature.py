"""The parts of a broker that exist before its features, and the interface through which the broker runs a feature."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, Final, Protocol

from sprawl.base.reporting.producer_traffic import ProducerTraffic
from sprawl.broker.quotas.long_requests import LongRequestBudget
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.own_settings import OwnTopicSettings, topics_that_set

if TYPE_CHECKING:
    from sprawl.base.config.broker import BrokerConfig
    from sprawl.base.config.identity import Identity
    from sprawl.base.contract.gossip import GossipFinding
    from sprawl.base.reporting.fullness import UsedCapacity
    from sprawl.base.runtime import Runtime
    from sprawl.base.security.cluster_secrets import ClusterSecrets
    from sprawl.base.wire.dispatch import Handler
    from sprawl.base.wire.peers import PeerConnections
    from sprawl.broker.handlers.forwarder import Forwarder
    from sprawl.cluster.controller.controller_client import ServeHere
    from sprawl.cluster.gossip.digest import Digest
    from sprawl.cluster.gossip.members import GossipMember, State
    from sprawl.cluster.metadata.image import MetadataImage
    from sprawl.cluster.metadata.settings import ClusterSettings
    from sprawl.cluster.raft.quorum import MetadataQuorum
    from sprawl.node.listeners import Listeners
    from sprawl.storage.files.directory_stamps import DirectoryStamps
    from sprawl.storage.manager import LogManager
    from sprawl.tiers.diskless.partitions import JournalNames
    from sprawl.tiers.objects.opening import OpenStore
    from sprawl.tiers.objects.store import ObjectStore
    from sprawl_protocol.api import ApiKey
    from sprawl_protocol.message import Request


_COORDINATOR_SECONDS: Final = 10.0
"""Timeout for requests to other brokers, which respond sooner even if replicas are slow."""


class GossipView(Protocol):
    """What gossip reports about the cluster. It is empty until the broker joins the gossip, late in its startup."""

    def versions(self) -> Mapping[int, str]:
        """Returns the software version of this broker and of each known member."""
        ...

    def digests(self) -> Mapping[int, Digest]:
        """Returns the load of each member."""
        ...

    def findings(self) -> list[GossipFinding]: ...

    def members(self) -> Sequence[tuple[GossipMember, State]]: ...

    def state_of(self, node_id: int) -> State | None: ...


@dataclass(eq=False, kw_only=True)
class NodeParts:
    """The parts of a node that exist before its features."""

    identity: Identity
    config: BrokerConfig
    """The static settings. `present` includes dynamic changes."""
    settings: ClusterSettings
    runtime: Runtime
    logs: LogManager
    quorum: MetadataQuorum
    peers: PeerConnections
    secrets: ClusterSecrets
    listeners: Listeners
    serve_here: ServeHere
    """Serves this node's requests to itself."""
    gossip: GossipView
    used_capacity: UsedCapacity
    open_store: OpenStore | None
    """Opens further object stores; None: by its URL."""
    stamps: DirectoryStamps
    tier_store: ObjectStore | None
    """The open store of the cloud tier; None without a tier."""
    node_journals: JournalNames | None = None
    """Returns the journal that has this node's own logs, if it has no volume."""
    producer_traffic: ProducerTraffic = field(default_factory=ProducerTraffic)
    digest_due: asyncio.Event = field(default_factory=asyncio.Event)
    """Set if gossip should send this broker's digest immediately."""
    long_requests: LongRequestBudget = field(init=False)

    def __post_init__(self) -> None:
        self.long_requests = LongRequestBudget(self.identity.node_id, self.runtime)

    def image(self) -> MetadataImage:
        return self.quorum.image

    def present(self) -> BrokerConfig:
        """Returns the current settings, including dynamic changes."""
        return self.settings.broker(self.quorum.image)

    async def until_topic(self, key: str, is_wanted: Callable[[OwnTopicSettings], object]) -> None:
        """Waits for a topic with a wanted value for a setting. Looks at the settings only if they have changed."""
        seen = None

        def has_topic(image: MetadataImage) -> bool:
            nonlocal seen
            before, seen = seen, image.revision(ConfigKind.TOPIC)
            return seen is not before and any(is_wanted(own) for _, own in topics_that_set(image, key))

        await self.quorum.until(has_topic)

    async def ask_coordinator(self, node: int, request: Request, channel: str) -> Any:
        """Sends a request to any node, including this one. Raises `ApiError`, `ClientError`."""
        if node == self.identity.node_id:
            return await self.serve_here(request)
        return await self.peers.request(
            node, request, expect=type(request).RESPONSE, timeout=_COORDINATOR_SECONDS, channel=channel
        )


class NodeFeature:
    """One feature of a node: its constructor builds its services, from those of earlier features.

    `Services` builds the features, says in which order the node starts them, and names their handlers. The node stops
    them in reverse.
    """

    start_step: ClassVar[str] = ""
    """Shown while `start` takes long: the current step, and the operator's next one."""

    def any_node_routes(self, forwarder: Forwarder) -> Mapping[ApiKey, Handler]:
        """Returns handlers that ask several nodes, for `sprawl.routing=any`. They replace those of `handlers`."""
        return {}

    async def start(self) -> None:
        """Called once this node has the cluster's metadata and is registered. Clients are not served yet."""

    async def stop(self) -> None:
        """Called when no more requests are read; also if `start` failed or was not called."""

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        """Returns background tasks by name.

        They run after all features have started, until the first one stops. If a task ends earlier, the broker fails.
        """
        return {}
