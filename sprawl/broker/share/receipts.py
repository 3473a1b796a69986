"""Receipts, with which HTTP workers acknowledge the records that they have received.

Each response with records uses a new member ID, for which the leaders lock those records. A receipt identifies the
record and that member, and is signed with the cluster secret. Any broker can therefore verify it, and it is valid for
only one delivery.
"""

from __future__ import annotations

import base64
import hmac
import re
import struct
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.security.cluster_secrets import ClusterSecrets

MEMBER_BYTES: Final = 12
_VERSION: Final = 1
_CONTENT: Final = struct.Struct(f">B16sIQ{MEMBER_BYTES}s")
_SIGNATURE_BYTES: Final = 16
_TEXT: Final = re.compile(r"[A-Za-z0-9_-]{76}")
"""Matches content and signature in base64. They fill all its bits, so that each receipt has one spelling."""


class Receipt(NamedTuple):
    topic_id: UUID
    partition: int
    offset: int
    member: bytes


def member_id_of(member: bytes) -> str:
    return f"http-{member.hex()}"


class ReceiptSigner:
    def __init__(self, secrets: ClusterSecrets, group_id: str) -> None:
        label = b"receipts of " + group_id.encode()
        self._signing_key = hmac.digest(secrets.signing, label, "sha256")
        self._accepted_keys = [hmac.digest(secret, label, "sha256") for secret in secrets.accepted]

    def sign(self, receipt: Receipt) -> str:
        content = _CONTENT.pack(_VERSION, receipt.topic_id.bytes, receipt.partition, receipt.offset, receipt.member)
        return base64.urlsafe_b64encode(content + _signature(self._signing_key, content)).decode()

    def read(self, text: str) -> Receipt | None:
        """Parses a receipt, or returns None unless this cluster has signed it for this group."""
        if not _TEXT.fullmatch(text):
            return None
        signed = base64.urlsafe_b64decode(text)
        content, signature = signed[: _CONTENT.size], signed[_CONTENT.size :]
        if not any(hmac.compare_digest(signature, _signature(key, content)) for key in self._accepted_keys):
            return None
        version, topic_id, partition, offset, member = _CONTENT.unpack(content)
        return Receipt(UUID(bytes=topic_id), partition, offset, member) if version == _VERSION else None


def _signature(key: bytes, content: bytes) -> bytes:
    return hmac.digest(key, content, "sha256")[:_SIGNATURE_BYTES]
