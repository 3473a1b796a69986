"""Structs that are not requests: headers, control records, and what clients embed in the bytes fields of messages."""

from __future__ import annotations

from struct import Struct as Packing
from typing import Final
from uuid import UUID

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import (
    Struct,
    array,
    binary,
    boolean,
    field,
    int16,
    int32,
    int64,
    string,
    struct,
    uuid,
)
from sprawl_protocol.messages.parts import KRaftVersionFeature, Listener, TopicPartition
from sprawl_protocol.primitives import NO_ID, Buffer

_VERSION: Final = Packing(">h")


class ConsumerProtocolSubscription(Struct, versions="0-3", flexible="none"):
    topics: list[str] = field(array(string), default_factory=list)
    user_data: Buffer | None = field(binary, default=None, nullable="0+")
    owned_partitions: list[TopicPartition] = field(array(TopicPartition), "1+", default_factory=list, ignorable=True)
    generation_id: int = field(int32, "2+", default=-1, ignorable=True)
    rack_id: str | None = field(string, "3+", default=None, nullable="3+", ignorable=True)


class ConsumerProtocolAssignment(Struct, versions="0-3", flexible="none"):
    assigned_partitions: list[TopicPartition] = field(array(TopicPartition), default_factory=list)
    user_data: Buffer | None = field(binary, default=None, nullable="0+")


def read_embedded[S: Struct](data: bytes, schema: type[S]) -> tuple[int, S]:
    """Returns the version and the struct. Reads a newer version as the newest known one. Raises `ProtocolError`."""
    if len(data) < _VERSION.size:
        raise ProtocolError(f"{len(data)} bytes are too few for {schema.__name__}")
    (version,) = _VERSION.unpack_from(data)
    if version < 0:
        raise ProtocolError(f"{version} is not a version of {schema.__name__}")
    version = min(version, schema.MAX_VERSION)
    return version, schema.parse(data, version, _VERSION.size, len(data))


class RequestHeader(Struct, versions="1-2", flexible="2+"):
    request_api_key: int = field(int16, default=0)
    request_api_version: int = field(int16, default=0)
    correlation_id: int = field(int32, default=0)
    client_id: str | None = field(string, "1+", default="", nullable="1+", flexible="none")


class ResponseHeader(Struct, versions="0-1", flexible="1+"):
    correlation_id: int = field(int32, default=0)


class AbortedTxn(Struct, versions="0", flexible="none"):
    producer_id: int = field(int64, default=0)
    first_offset: int = field(int64, default=0)
    last_offset: int = field(int64, default=0)
    last_stable_offset: int = field(int64, default=0)


class ControlRecordTypeSchema(Struct, versions="0", flexible="none"):
    type: int = field(int16, default=0)


class DefaultPrincipalData(Struct, versions="0", flexible="0+"):
    type: str = field(string, default="")
    name: str = field(string, default="")
    token_authenticated: bool = field(boolean, default=False)


class EndTxnMarker(Struct, versions="0", flexible="none"):
    coordinator_epoch: int = field(int32, default=0)


class KRaftVersionRecord(Struct, versions="0", flexible="0+"):
    version: int = field(int16, default=0)
    k_raft_version: int = field(int16, default=0)


class Voter(Struct):
    voter_id: int = field(int32, default=0)
    voter_directory_id: UUID = field(uuid, "1+", default=NO_ID)


class LeaderChangeMessage(Struct, versions="0-1", flexible="0+"):
    version: int = field(int16, default=0)
    leader_id: int = field(int32, default=0)
    voters: list[Voter] = field(array(Voter), default_factory=list)
    granting_voters: list[Voter] = field(array(Voter), default_factory=list)


class SnapshotFooterRecord(Struct, versions="0", flexible="0+"):
    version: int = field(int16, default=0)


class SnapshotHeaderRecord(Struct, versions="0", flexible="0+"):
    version: int = field(int16, default=0)
    last_contained_log_timestamp: int = field(int64, default=0)


class VotersRecordVoter(Struct):
    voter_id: int = field(int32, default=0)
    voter_directory_id: UUID = field(uuid, default=NO_ID)
    endpoints: list[Listener] = field(array(Listener), default_factory=list)
    k_raft_version_feature: KRaftVersionFeature = field(
        struct(KRaftVersionFeature), default_factory=KRaftVersionFeature
    )


class VotersRecord(Struct, versions="0", flexible="0+"):
    version: int = field(int16, default=0)
    voters: list[VotersRecordVoter] = field(array(VotersRecordVoter), default_factory=list)
