"""HTTP routes for the peer-to-peer overlay: gossip states, voters, and the DHT's shares and rankings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.gossip import GOSSIP_STATES, PartitionRanking, PeerStatus
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Operation
from sprawl.broker.healing.healing import dht_candidate
from sprawl.cluster.controller.brokers import weight_of
from sprawl.cluster.dht import dht
from sprawl.cluster.metadata.addresses import host_label
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route


class OverlayRoutes(HttpRoutes):
    @route("GET", "/v1/peers")
    async def list_peers(self, call: ApiCall) -> list[PeerStatus]:
        """Gossip state of each broker as its peers report it, its vote, and its DHT share next to what it holds."""
        cluster = self._cluster
        cluster.require(call.caller, Operation.DESCRIBE)
        states = await cluster.calls.ask(GOSSIP_STATES, NoQuery(), call.caller)
        call.silent.update(states.silent)
        image, duties = cluster.services.image(), await cluster.visible.duties()
        factors: Counter[int] = Counter()
        async for topic in cooperatively(list(image.topics.values())):
            factors.update(len(partition.replicas) for partition in topic.partitions if partition.replicas)
        candidates = self._candidates(image)
        shares = dht.fair_shares(factors, candidates)
        peers = []
        for broker in candidates:
            dht_replicas, dht_leaders = shares.get(broker.id, (0.0, 0.0))
            peers.append(
                PeerStatus(
                    id=broker.id,
                    host=broker.host,
                    rack=broker.rack or None,
                    voter=broker.id in cluster.services.quorum.voters.ids,
                    gossip=_observers_by_state(broker.id, states.by_node),
                    weight=broker.weight,
                    leaders=duties.leaders.get(broker.id, 0),
                    replicas=duties.replicas.get(broker.id, 0),
                    dht_leaders=round(dht_leaders, 1),
                    dht_replicas=round(dht_replicas, 1),
                )
            )
        return peers

    @route("GET", "/v1/topics/{topic}/ranking", problems=(404,))
    async def list_partition_rankings(self, call: ApiCall, topic: str) -> list[PartitionRanking]:
        """The DHT's ranking of brokers for each partition of a topic."""
        visible = self._cluster.visible.one(call.caller, topic).topic
        candidates = self._candidates(self._cluster.services.image())
        return [
            PartitionRanking(partition.index, dht.ranking(visible.id, partition.index, candidates))
            async for partition in cooperatively(visible.partitions)
        ]

    def _candidates(self, image: MetadataImage) -> list[dht.Candidate]:
        default_weight = self._cluster.services.config.sprawl_weight
        return [
            dht_candidate(image, broker, weight_of(image, node_id, default_weight), host_label)
            for node_id, broker in sorted(image.brokers.items())
        ]


def _observers_by_state(node_id: int, states: Mapping[int, Mapping[int, str]]) -> dict[str, list[int]]:
    observers: dict[str, list[int]] = {}
    for observer, members in sorted(states.items()):
        if observer != node_id and node_id in members:
            observers.setdefault(members[node_id], []).append(observer)
    return observers
