"""Gossip: encrypted packets, and the messages and snapshots inside them, which change the state of a member list."""

from __future__ import annotations

from random import Random
from typing import Final
from uuid import UUID

from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.cluster.gossip import digest
from sprawl.cluster.gossip.digest import Digest, HotPartition
from sprawl.cluster.gossip.envelope import Envelope, PacketRefused
from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.gossip.members import GossipMember, Peer, Rumour, State, about
from sprawl.cluster.gossip.packets import (
    GossipMessage,
    GossipSnapshot,
    MemberDigest,
    MessageKind,
    decode,
    decode_snapshot,
    encode,
    encode_snapshot,
)
from sprawl.cluster.gossip.swim import Swim
from sprawl_protocol.errors import ProtocolError
from tools.fuzz.verdicts import FuzzTarget

_LIFE: Final = 1 << 40
_SECRET: Final = b"secret"
_TICKS: Final = 5
_TICK_SECONDS: Final = 10.0


def _member(node_id: int) -> GossipMember:
    host = f"10.0.0.{node_id}"
    return GossipMember(node_id, f"directory-{node_id}", host, 9092, host, 9093, "rack", "host", "1.0", _LIFE)


_ME: Final = _member(1)
_SENDER: Final = _member(2).peer


def _live_on(swim: Swim) -> None:
    """Lets time pass, and writes all that the node would send."""
    for tick in range(_TICKS):
        swim.tick(tick * _TICK_SECONDS)
        for _, message in swim.take_messages():
            encode(message)
        swim.take_events()
    encode_snapshot(swim.snapshot())


def _read_message(data: bytes) -> None:
    message = decode(data)
    assert decode(encode(message)) == message
    swim = Swim(_ME, SwimSettings(), Random(1), 0.0)
    swim.receive(message, _SENDER, 0.0)
    _live_on(swim)
    for note in swim.digests():
        digest.decode(note.content)


def _read_snapshot(data: bytes) -> None:
    snapshot = decode_snapshot(data)
    swim = Swim(_ME, SwimSettings(), Random(1), 0.0)
    swim.merge(snapshot, 0.0)
    _live_on(swim)


def _read_packet(data: bytes) -> None:
    Envelope(ClusterSecrets(_SECRET), "cluster", _ME.node_id, _LIFE).open(data)


# -- samples -----------------------------------------------------------------------------------------------------


def _rumours(rng: Random, maximum: int) -> tuple[Rumour, ...]:
    return tuple(
        about(
            _member(rng.randrange(1, 9)),
            rng.choice(list(State)),
            rng.randrange(-1, 9),
            include_record=rng.random() < 0.5,
        )
        for _ in range(rng.randrange(maximum))
    )


def _digests(rng: Random) -> tuple[MemberDigest, ...]:
    hottest = tuple(HotPartition(UUID(int=each), each, 1024.0 * each) for each in range(rng.randrange(4)))
    content = digest.encode(Digest(rng.random(), 1e6, 1e6, 1e9, None, 1.0, hottest))
    return tuple(MemberDigest(node_id, _LIFE, rng.randrange(9), content) for node_id in range(2, rng.choice((2, 4))))


def _sample_message(rng: Random) -> bytes:
    kind, number, subject = rng.choice(list(MessageKind)), rng.randrange(9), rng.randrange(1, 5)
    return encode(GossipMessage(kind, number, subject, _rumours(rng, 4), _digests(rng)))


def _sample_snapshot(rng: Random) -> bytes:
    return encode_snapshot(GossipSnapshot(_rumours(rng, 9), _digests(rng)))


def _sample_packet(rng: Random) -> bytes:
    sender = Envelope(ClusterSecrets(_SECRET), "cluster", _SENDER.node_id, _LIFE)
    return sender.seal(_sample_message(rng), Peer(_ME.node_id, _LIFE, "", 0))


TARGETS: Final = (
    FuzzTarget("gossip-messages", _read_message, (ProtocolError,), _sample_message),
    FuzzTarget("gossip-snapshots", _read_snapshot, (ProtocolError,), _sample_snapshot),
    FuzzTarget("gossip-packets", _read_packet, (PacketRefused,), _sample_packet),
)
