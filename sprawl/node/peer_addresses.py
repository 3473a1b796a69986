"""Resolves other brokers' addresses from the metadata, from previously saved addresses, and from the seeds.

Current metadata is authoritative. A broker without it tries every known address, and announces its own new address.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from typing import Final

from sprawl.base.config import listeners
from sprawl.base.contract.gossip import PEER_ADDRESSES
from sprawl.base.runtime import SmallState
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.addresses import AddressBook, peer_address
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage
from sprawl.cluster.metadata.voters import Address
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.node.feature import NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature

log = logging.getLogger(__name__)

_PEERS: Final = "peers"
_SEARCH_SECONDS: Final = 1.0
_ABSENT_SECONDS: Final = 30.0


def know_peers(addresses: AddressBook, quorum: MetadataQuorum, state: SmallState) -> None:
    """Looks up addresses in the image, in the saved ones, which follow the image, and in the voters' record."""
    known_brokers: dict[int, tuple[BrokerImage, Address | None]] = {}

    def in_image(node_id: int) -> Address | None:
        """Looks up an address in the image. This runs for every request to another broker."""
        broker = quorum.image.brokers.get(node_id)
        if broker is None:
            return None
        known = known_brokers.get(node_id)
        if known is None or known[0] is not broker:
            known = known_brokers[node_id] = (broker, peer_address(broker))
        return known[1]

    saved = {int(node_id): Address(host, port) for node_id, (host, port) in state.get(_PEERS, {}).items()}
    addresses.sources += [in_image, saved.get, lambda node_id: quorum.voters.address_of(node_id)]
    for node_id, address in saved.items():
        addresses.learn(node_id, address)
    saved_brokers: object = None

    def save(before: MetadataImage, after: MetadataImage) -> None:
        """Saves the addresses once there is a leader, because the startup snapshot is older than the saved ones."""
        nonlocal saved_brokers
        if after.brokers is not saved_brokers and quorum.leader_id >= 0:
            saved_brokers = after.brokers
            addresses_now = {broker.id: peer_address(broker) for broker in after.brokers.values()}
            known = {str(id_): [at.host, at.port] for id_, at in addresses_now.items() if at is not None}
            if known != state.get(_PEERS):
                state[_PEERS] = known

    quorum.subscribe(save)


class PeerSearch:
    def __init__(self, node: NodeParts, metadata: MetadataFeature, addresses: AddressBook) -> None:
        self._node = node
        self._quorum = node.quorum
        self._metadata = metadata
        self._addresses = addresses
        metadata.calls.serve(PEER_ADDRESSES, self._learn)

    async def run(self) -> None:
        """Searches whenever this node lacks current metadata, until it is cancelled."""
        quorum, loop = self._quorum, asyncio.get_running_loop()
        await quorum.until(lambda _: bool(self._addresses.seeds or quorum.other_nodes()))
        began = loop.time()
        while True:
            await sleep(_SEARCH_SECONDS)
            current_at = quorum.image_current_at
            if loop.time() - current_at < 2 * _SEARCH_SECONDS:
                continue
            is_lasting = loop.time() - max(current_at, began) > _ABSENT_SECONDS
            seeds = self._addresses.seeds if is_lasting or current_at < began else ()
            await asyncio.gather(*map(self._meet_seed, seeds), *map(self._find, quorum.other_nodes()))
            has_moved = self._addresses.of(quorum.node_id) not in (None, self._node.listeners.address)
            if has_moved or is_lasting:
                await self._tell_addresses(quorum.other_nodes())

    async def call_absent_brokers(self) -> None:
        """Calls brokers that stay fenced, until it is cancelled, because nothing else asks a broker that has lost its
        replicas and its vote. They may know only former addresses, or be a cluster of their own
        (`base/wire/given_up.py`).
        """
        absent: set[int] = set()
        while True:
            await sleep(_ABSENT_SECONDS)
            fenced = {broker.id for broker in self._quorum.image.brokers.values() if broker.fenced}
            await self._tell_addresses(sorted((fenced & absent) - {self._quorum.node_id}))
            absent = fenced

    async def _meet_seed(self, seed: Address) -> None:
        if (node_id := await self._node_at(seed)) is not None:
            self._addresses.mark_verified(node_id, seed)

    async def _find(self, node_id: int) -> None:
        known = self._addresses.all_of(node_id)
        if len(known) < 2:
            return
        answering = await asyncio.gather(*map(self._node_at, known))
        if node_id in answering and answering[0] != node_id:
            found = known[answering.index(node_id)]
            log.info("broker %d is reachable at %s", node_id, listeners.address(*found))
            self._addresses.mark_verified(node_id, found)

    async def _node_at(self, address: Address) -> int | None:
        """Returns None if no node of this cluster answers there."""
        try:
            return (await self._node.peers.identity_at(*address)).node_id
        except ClientError:
            return None

    async def _tell_addresses(self, nodes: list[int]) -> None:
        known = {node_id: self._addresses.of(node_id) for node_id in self._quorum.other_nodes()}
        known[self._quorum.node_id] = self._node.listeners.address
        query = {node_id: (address.host, address.port) for node_id, address in known.items() if address}
        await self._metadata.calls.ask(PEER_ADDRESSES, query, nodes=nodes)

    async def _learn(self, sender: Requester, addresses: dict[int, tuple[str, int]]) -> None:
        check_access(self._metadata.authorizer, sender, Operation.CLUSTER_ACTION, CLUSTER)
        for node_id, address in addresses.items():
            self._addresses.learn(node_id, Address(*address))


def active_peers(quorum: MetadataQuorum) -> dict[int, Address]:
    others = (broker for broker in quorum.image.brokers.values() if broker.id != quorum.node_id and not broker.fenced)
    return {broker.id: address for broker in others if (address := peer_address(broker))}
