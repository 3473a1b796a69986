"""The gossip messages, with their encoding and sizes.

Each message is one packet, and piggybacks as many rumors and digests as fit. Decoding raises only `ProtocolError`,
whatever a holder of the cluster key sends, and the decoded message is never larger than its input. Tagged fields from
later versions are skipped.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from typing import Final

from sprawl.cluster.gossip.members import NOBODY, GossipMember, Rumour, State
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import Struct, array, binary, field, int8, int32, int64, string
from sprawl_protocol.primitives import Buffer

MAX_DIGEST_BYTES: Final = 256
VERSION: Final = 0
MAX_PACKET_BYTES: Final = 1400
"""The maximum packet size, including the envelope. It is below all common MTUs, which avoids fragmentation."""
MAX_SNAPSHOT_BYTES: Final = 4 << 20
"""The maximum snapshot size, which fits 4,096 members with long names and their digests."""
MAX_TEXT_BYTES: Final = 128
"""The maximum size of each string in a member's record."""
FIXED_BYTES: Final = 20
"""Largest size of a message without rumours and digests."""
_DIGEST_OVERHEAD_BYTES: Final = 4 + 8 + 4 + 2 + 1


class MessageKind(IntEnum):
    PING = 1
    """Asks `subject` for an ACK."""
    ACK = 2
    """Answers a PING, or reports the ACK of a relayed ping."""
    RELAY = 3
    """Asks the receiver to ping `subject` (SWIM's ping-req)."""
    NACK = 4
    """Reports that a relayed ping has no ACK yet, which shows the requester that its own network works (Lifeguard)."""
    NEWS = 5
    """Carries rumours and digests only; needs no answer."""


@dataclass(frozen=True, slots=True)
class MemberDigest:
    """A member's digest, encoded by `digest.py`. The one with the greatest life and version wins."""

    node_id: int
    life: int
    version: int
    content: bytes


@dataclass(frozen=True, slots=True)
class GossipMessage:
    kind: MessageKind
    number: int = 0
    """Number of the probe, chosen by the sender of the ping and repeated in the answer."""
    subject: int = NOBODY
    rumours: tuple[Rumour, ...] = ()
    digests: tuple[MemberDigest, ...] = ()


@dataclass(frozen=True, slots=True)
class GossipSnapshot:
    """A member's full state, as exchanged by push-pull over TCP."""

    rumours: tuple[Rumour, ...]
    digests: tuple[MemberDigest, ...]


class _Record(Struct):
    node_id: int = field(int32, default=0)
    life: int = field(int64, default=0)
    incarnation: int = field(int32, default=0)
    state: int = field(int8, default=0)
    suspected_by: int = field(int32, default=NOBODY)
    directory_id: str = field(string, default="")
    host: str = field(string, default="")
    gossip_port: int = field(int32, default=0)
    peer_host: str = field(string, default="")
    peer_port: int = field(int32, default=0)
    rack: str = field(string, default="")
    host_label: str = field(string, default="")
    software: str = field(string, default="")


class _StateUpdate(Struct):
    node_id: int = field(int32, default=0)
    life: int = field(int64, default=0)
    incarnation: int = field(int32, default=0)
    state: int = field(int8, default=0)
    suspected_by: int = field(int32, default=NOBODY)


class _DigestEntry(Struct):
    node_id: int = field(int32, default=0)
    life: int = field(int64, default=0)
    version: int = field(int32, default=0)
    content: Buffer = field(binary, default=b"")


class _Packet(Struct, versions="0", flexible="0+"):
    kind: int = field(int8, default=0)
    number: int = field(int32, default=0)
    subject: int = field(int32, default=NOBODY)
    records: list[_Record] = field(array(_Record), default_factory=list)
    opinions: list[_StateUpdate] = field(array(_StateUpdate), default_factory=list)
    digests: list[_DigestEntry] = field(array(_DigestEntry), default_factory=list)


class _Snapshot(Struct, versions="0", flexible="0+"):
    records: list[_Record] = field(array(_Record), default_factory=list)
    opinions: list[_StateUpdate] = field(array(_StateUpdate), default_factory=list)
    digests: list[_DigestEntry] = field(array(_DigestEntry), default_factory=list)


def encode(message: GossipMessage) -> bytes:
    records, opinions = _encode_rumours(message.rumours)
    return _Packet(
        kind=message.kind,
        number=message.number,
        subject=message.subject,
        records=records,
        opinions=opinions,
        digests=[_encode_digest(digest) for digest in message.digests],
    ).encode(VERSION)


def decode(data: Buffer) -> GossipMessage:
    """Decodes and validates a message. Raises `ProtocolError`."""
    if len(data) > MAX_PACKET_BYTES:
        raise ProtocolError(f"packet of {len(data)} bytes; the limit is {MAX_PACKET_BYTES}")

    packet = _Packet.parse(data, VERSION)
    try:
        kind = MessageKind(packet.kind)
    except ValueError:
        raise ProtocolError(f"unknown message kind {packet.kind}") from None

    rumours = _decode_rumours(packet.records, packet.opinions)
    return GossipMessage(kind, packet.number, packet.subject, rumours, _decode_digests(packet.digests))


def encode_snapshot(snapshot: GossipSnapshot) -> bytes:
    records, opinions = _encode_rumours(snapshot.rumours)
    digests = [_encode_digest(digest) for digest in snapshot.digests]
    return _Snapshot(records=records, opinions=opinions, digests=digests).encode(VERSION)


def decode_snapshot(data: Buffer) -> GossipSnapshot:
    """Decodes and validates a push-pull snapshot. Raises `ProtocolError`."""
    if len(data) > MAX_SNAPSHOT_BYTES:
        raise ProtocolError(f"snapshot of {len(data)} bytes; the limit is {MAX_SNAPSHOT_BYTES}")
    snapshot = _Snapshot.parse(data, VERSION)
    return GossipSnapshot(_decode_rumours(snapshot.records, snapshot.opinions), _decode_digests(snapshot.digests))


@lru_cache(maxsize=8192)
def rumour_bytes(rumour: Rumour) -> int:
    """Returns the bytes that the rumor adds to a packet."""
    records, opinions = _encode_rumours((rumour,))
    return len(_Packet(records=records, opinions=opinions).encode(VERSION)) - len(_Packet().encode(VERSION))


def digest_bytes(digest: MemberDigest) -> int:
    return _DIGEST_OVERHEAD_BYTES + len(digest.content)


def check(member: GossipMember) -> None:
    """Checks that the member's record fits into a packet. Raises `ValueError`."""
    if not member.host:
        raise ValueError("a member must have a host")
    for name in ("directory_id", "host", "peer_host", "rack", "host_label", "version"):
        text: str = getattr(member, name)
        if len(text.encode()) > MAX_TEXT_BYTES:
            raise ValueError(f"{name} is {text!r}: the limit is {MAX_TEXT_BYTES} bytes")


def _encode_rumours(rumours: tuple[Rumour, ...]) -> tuple[list[_Record], list[_StateUpdate]]:
    """Splits rumors into those with and without a member record. Rumors commute, so their order may change."""
    records = [_encode_record(rumour, rumour.member) for rumour in rumours if rumour.member is not None]
    return records, [_encode_state_update(rumour) for rumour in rumours if rumour.member is None]


def _encode_record(rumour: Rumour, member: GossipMember) -> _Record:
    return _Record(
        node_id=rumour.node_id,
        life=rumour.life,
        incarnation=rumour.incarnation,
        state=rumour.state,
        suspected_by=rumour.suspected_by,
        directory_id=member.directory_id,
        host=member.host,
        gossip_port=member.gossip_port,
        peer_host=member.peer_host,
        peer_port=member.peer_port,
        rack=member.rack,
        host_label=member.host_label,
        software=member.version,
    )


def _encode_state_update(rumour: Rumour) -> _StateUpdate:
    return _StateUpdate(
        node_id=rumour.node_id,
        life=rumour.life,
        incarnation=rumour.incarnation,
        state=rumour.state,
        suspected_by=rumour.suspected_by,
    )


def _encode_digest(digest: MemberDigest) -> _DigestEntry:
    return _DigestEntry(node_id=digest.node_id, life=digest.life, version=digest.version, content=digest.content)


def _decode_rumours(records: list[_Record], opinions: list[_StateUpdate]) -> tuple[Rumour, ...]:
    with_record = [_decode_rumour(record, _decode_member(record)) for record in records]
    return tuple(with_record + [_decode_rumour(update, None) for update in opinions])


def _decode_rumour(entry: _Record | _StateUpdate, member: GossipMember | None) -> Rumour:
    if entry.node_id < 0 or entry.life < 0 or entry.incarnation < 0:
        raise ProtocolError(
            f"invalid rumor: broker {entry.node_id}, life {entry.life}, incarnation {entry.incarnation}"
        )

    try:
        state = State(entry.state)
    except ValueError:
        raise ProtocolError(f"unknown member state {entry.state}") from None
    return Rumour(entry.node_id, state, entry.life, entry.incarnation, entry.suspected_by, member)


def _decode_member(record: _Record) -> GossipMember:
    if not (0 < record.gossip_port < 65536 and 0 <= record.peer_port < 65536):
        raise ProtocolError(f"invalid ports {record.gossip_port} and {record.peer_port}")

    member = GossipMember(
        node_id=record.node_id,
        directory_id=record.directory_id,
        host=record.host,
        gossip_port=record.gossip_port,
        peer_host=record.peer_host,
        peer_port=record.peer_port,
        rack=record.rack,
        host_label=record.host_label,
        version=record.software,
        life=record.life,
        incarnation=record.incarnation,
    )

    try:
        check(member)
    except ValueError as error:
        raise ProtocolError(str(error)) from None
    return member


def _decode_digests(digests: list[_DigestEntry]) -> tuple[MemberDigest, ...]:
    for digest in digests:
        if digest.node_id < 0 or digest.life < 0 or digest.version < 0 or len(digest.content) > MAX_DIGEST_BYTES:
            raise ProtocolError(
                f"invalid digest: broker {digest.node_id}, version {digest.version}, {len(digest.content)} bytes"
            )
    return tuple(MemberDigest(digest.node_id, digest.life, digest.version, bytes(digest.content)) for digest in digests)
