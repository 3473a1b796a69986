"""Encrypts and authenticates gossip packets, and rejects replayed or misdirected ones.

`open` returns the message and its sender, or raises `PacketRefused` with the reason. An accepted packet was written by
a holder of the cluster secret for this broker's current life, and has not been accepted before. Packets that were
captured for another broker, or before this broker started, are rejected. The module does no I/O.

    offset  size
    0       1       format, 0x53
    1       4       cluster tag: a hash of the cluster ID, which is not secret
    5       4, 8    sender's node ID and life
    17      4, 8    receiver's node ID and life
    29      6       sequence number, from 1 in each life of the sender, across all receivers
    35      ...     the encrypted message and a 16-byte tag (ChaCha20-Poly1305, RFC 8439)

All numbers are big-endian, and the header is authenticated together with the message. Each life of each broker has its
own key, derived with HKDF-SHA256 (RFC 5869): the salt is the cluster ID, the input is the secret, and the info is a
label, node ID and life. The sequence number therefore makes every nonce unique under its key, even if an earlier run of
the broker used the same numbers.
"""

from __future__ import annotations

import hashlib
import hmac
import struct
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.cluster.gossip.members import Peer

FORMAT: Final = 0x53
HEADER: Final = struct.Struct(">B4siqiqHI")
OVERHEAD: Final = HEADER.size + 16
MAX_BYTES: Final = 1400
WINDOW: Final = 1024
"""The size of the anti-replay window: how far below the highest sequence number a packet may still be accepted."""
_MAX_SENDERS: Final = 8192
_SEQUENCE_LIMIT: Final = 1 << 48
_KEY_LABEL: Final = b"sprawl gossip packets"
KEY_BYTES: Final = 32


class Reason(Enum):
    """The reason for rejecting a packet. Its text is logged, with the next step if there is one."""

    NO_GOSSIP = "not a gossip packet"
    TOO_LARGE = "larger than any gossip packet"
    OTHER_CLUSTER = "the sender belongs to another cluster: check sprawl.seeds on both brokers"
    WRONG_SECRET = "damaged, forged, or encrypted with another secret: compare the cluster.secret files"  # noqa: S105
    OTHER_NODE = "addressed to another broker: two brokers may share an address"
    OTHER_LIFE = "addressed to the broker's previous process, because the sender has not detected the restart yet"
    EARLIER_LIFE = "sent before the sender restarted"
    REPLAYED = "received before"
    TOO_OLD = "too old to check for a replay"
    TOO_MANY_SENDERS = "more senders than the maximum number of brokers"
    NO_MESSAGE = "unreadable message from a broker of this cluster, which may run a different version"


class PacketRefused(Exception):
    def __init__(self, reason: Reason, sender: int | None = None) -> None:
        super().__init__(reason.value)
        self.reason = reason
        self.sender = sender
        """The unverified node ID in the packet's header, if it has one."""


@dataclass(frozen=True, slots=True)
class OpenedPacket:
    sender: int
    life: int
    message: bytes


class Window:
    """The anti-replay window: the highest sequence number seen, and a bit for each one below it (RFC 4303, 3.4.3)."""

    __slots__ = ("_highest", "_seen")

    def __init__(self) -> None:
        self._highest = 0
        self._seen = 0

    def check(self, sequence: int) -> Reason | None:
        behind = self._highest - sequence
        if behind < 0:
            return None
        if behind >= WINDOW:
            return Reason.TOO_OLD
        return Reason.REPLAYED if self._seen >> behind & 1 else None

    def mark(self, sequence: int) -> None:
        ahead = sequence - self._highest
        if ahead > 0:
            self._seen = 1 if ahead >= WINDOW else (self._seen << ahead | 1) & ((1 << WINDOW) - 1)
            self._highest = sequence
        else:
            self._seen |= 1 << -ahead


@dataclass(slots=True)
class _Sender:
    life: int
    window: Window


class Envelope:
    def __init__(self, secrets: ClusterSecrets, cluster_id: str, node_id: int, life: int) -> None:
        self._cluster_tag = hashlib.sha256(b"sprawl cluster\0" + cluster_id.encode()).digest()[:4]
        self._secrets = secrets
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._senders: dict[int, _Sender] = {}
        self.life = life
        self._sequence = 0

    def begin_life(self, life: int) -> None:
        """Switches to a new `life` (the ID of this run) and its key, after this broker's clock was set back."""
        if life != self.life:
            self.life = life
            self._sequence = 0

    def seal(self, message: bytes, to: Peer) -> bytes:
        """Encrypts a message for the current life of the peer `to`, and returns the packet."""
        assert len(message) + OVERHEAD <= MAX_BYTES, f"a message of {len(message)} bytes"
        self._sequence += 1
        assert self._sequence < _SEQUENCE_LIMIT

        header = HEADER.pack(
            FORMAT,
            self._cluster_tag,
            self._node_id,
            self.life,
            to.node_id,
            to.life,
            self._sequence >> 32,
            self._sequence & 0xFFFFFFFF,
        )

        cipher = _cipher_of(self._secrets.signing, self._cluster_id, self._node_id, self.life)
        return header + cipher.encrypt(_nonce(self._sequence), message, header)

    def open(self, packet: bytes) -> OpenedPacket:
        """Decrypts a packet, or raises `PacketRefused`.

        Cheap checks come first, and only authentic packets change state.
        """
        if len(packet) > MAX_BYTES:
            raise PacketRefused(Reason.TOO_LARGE)
        if len(packet) < OVERHEAD or packet[0] != FORMAT:
            raise PacketRefused(Reason.NO_GOSSIP)

        _, tag, sender_id, life, receiver, receiver_life, high, low = HEADER.unpack_from(packet)
        sequence = high << 32 | low
        if tag != self._cluster_tag:
            raise PacketRefused(Reason.OTHER_CLUSTER, sender_id)
        if receiver != self._node_id:
            raise PacketRefused(Reason.OTHER_NODE, sender_id)
        if receiver_life != self.life:
            raise PacketRefused(Reason.OTHER_LIFE, sender_id)

        sender = self._senders.get(sender_id)
        if sender is not None and life < sender.life:
            raise PacketRefused(Reason.EARLIER_LIFE, sender_id)
        if sender is None or life > sender.life:
            sender = _Sender(life, Window())
        reason = sender.window.check(sequence)
        if reason is not None:
            raise PacketRefused(reason, sender_id)

        message = self._decrypt(packet, sender_id, life, sequence)
        if sender_id not in self._senders and len(self._senders) >= _MAX_SENDERS:
            raise PacketRefused(Reason.TOO_MANY_SENDERS, sender_id)

        sender.window.mark(sequence)
        self._senders[sender_id] = sender
        return OpenedPacket(sender_id, life, message)

    def _decrypt(self, packet: bytes, sender: int, life: int, sequence: int) -> bytes:
        for secret in self._secrets.accepted:
            cipher = _cipher_of(secret, self._cluster_id, sender, life)
            with suppress(InvalidTag):
                return cipher.decrypt(_nonce(sequence), packet[HEADER.size :], packet[: HEADER.size])
        raise PacketRefused(Reason.WRONG_SECRET, sender)


@lru_cache(maxsize=1024)
def _cipher_of(secret: bytes, cluster_id: str, node_id: int, life: int) -> ChaCha20Poly1305:
    return ChaCha20Poly1305(expand(extract(secret, cluster_id), _KEY_LABEL + struct.pack(">qq", node_id, life)))


def _nonce(sequence: int) -> bytes:
    return sequence.to_bytes(12, "big")


def extract(secret: bytes, cluster_id: str) -> bytes:
    """Derives the root key from the cluster secret, which is never used for encryption directly."""
    return hmac.digest(cluster_id.encode(), secret, hashlib.sha256)


def expand(root: bytes, info: bytes) -> bytes:
    """Derives the key for one purpose, which reveals nothing about the keys for other purposes."""
    return HKDFExpand(hashes.SHA256(), KEY_BYTES, info).derive(root)
