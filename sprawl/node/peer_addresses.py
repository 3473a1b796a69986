"""Finds the addresses of the other nodes: in the metadata, among the addresses saved earlier, and at the seeds."""

from __future__ import annotations

import contextlib
from asyncio.tasks import sleep
from typing import Final

from sprawl.metadata.addresses import AddressBook, peer_address
from sprawl.metadata.image import BrokerImage, MetadataImage
from sprawl.metadata.voters import Address
from sprawl.raft.quorum import MetadataQuorum
from sprawl.runtime import SmallState
from sprawl.wire.client import ClientError
from sprawl.wire.peers import PeerConnections

_PEERS: Final = "peers"
_SEED_SECONDS: Final = 1.0
_ABSENT_SECONDS: Final = 30.0


def know_peers(addresses: AddressBook, quorum: MetadataQuorum, state: SmallState) -> None:
    """Looks up addresses in the image, in the voters' record, and in the saved ones, which follow the image."""
    known_brokers: dict[int, tuple[BrokerImage, Address | None]] = {}

    def in_image(node_id: int) -> Address | None:
        """Asked for each request to another node."""
        broker = quorum.image.brokers.get(node_id)
        if broker is None:
            return None
        known = known_brokers.get(node_id)
        if known is None or known[0] is not broker:
            known = known_brokers[node_id] = (broker, peer_address(broker))
        return known[1]

    addresses.sources.append(in_image)
    addresses.sources.append(lambda node_id: quorum.voters.address_of(node_id))
    for node_id, (host, port) in state.get(_PEERS, {}).items():
        addresses.learn(int(node_id), Address(host, port))

    def save(before: MetadataImage, after: MetadataImage) -> None:
        if before.brokers is not after.brokers:
            addresses_now = {broker.id: peer_address(broker) for broker in after.brokers.values()}
            known = {str(id_): [at.host, at.port] for id_, at in addresses_now.items() if at is not None}
            if known != state.get(_PEERS):
                state[_PEERS] = known

    quorum.subscribe(save)


async def meet_seeds(peers: PeerConnections, addresses: AddressBook) -> None:
    """Asks the seeds for their node ids until it is cancelled, because saved addresses may be outdated."""
    while True:
        await sleep(_SEED_SECONDS)
        for seed in addresses.seeds:
            with contextlib.suppress(ClientError):
                addresses.met((await peers.identity_at(seed.host, seed.port)).node_id, seed)


async def call_absent_brokers(peers: PeerConnections, quorum: MetadataQuorum) -> None:
    """Connects to brokers that stay fenced, until it is cancelled. They may have become a cluster of their own
    (`wire/given_up.py`), and nothing else asks a broker that has lost its replicas and its vote."""
    absent: set[int] = set()
    while True:
        await sleep(_ABSENT_SECONDS)
        fenced = {broker.id: peer_address(broker) for broker in quorum.image.brokers.values() if broker.fenced}
        for node_id, address in fenced.items():
            if node_id in absent and node_id != quorum.node_id and address is not None:
                with contextlib.suppress(ClientError):
                    await peers.identity_at(address.host, address.port)
        absent = set(fenced)


def active_peers(quorum: MetadataQuorum) -> dict[int, Address]:
    others = (broker for broker in quorum.image.brokers.values() if broker.id != quorum.node_id and not broker.fenced)
    return {broker.id: address for broker in others if (address := peer_address(broker))}
