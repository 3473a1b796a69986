"""Every request gets a response more specific than UNKNOWN_SERVER_ERROR."""

from __future__ import annotations

import random
from typing import Any, Final
from uuid import UUID

import pytest

from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Field, FieldType, Struct
from sprawl_protocol.messages import REQUESTS, CreateTopicsRequest
from tests.broker.handlers.access_world import ROOT, codes, filled, guarded_broker

ROUNDS: Final = 12
NOT_HERE: Final = {ApiKey.CONTROLLER_REGISTRATION, ApiKey.UNREGISTER_CONTROLLER}
ENDS_THE_CLUSTER: Final = {ApiKey.UNREGISTER_BROKER, ApiKey.ADD_RAFT_VOTER, ApiKey.REMOVE_RAFT_VOTER}
BITS: Final = {"int8": 8, "int16": 16, "uint16": 16, "int32": 32, "uint32": 32, "int64": 64}
TEXTS: Final = ["orders", "orders", "group", "group", "", "missing", "a/b", "ü\n", "1", "x" * 300]


class Author:
    """Writes requests with extreme and with ordinary values."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)

    def struct(self, kind: type[Struct], version: int) -> Any:
        return kind(**{each.name: self._field(each, version) for each in kind.FIELDS if version in each.versions})

    def _field(self, field: Field, version: int) -> Any:
        if field.name == "acks":
            return -1
        if "timeout" in field.name or "wait" in field.name:
            return self._random.choice([-1, 0, 100])
        if version in field.nullable and self._random.random() < 0.2:
            return None
        return self._value(field.type, version)

    def _value(self, kind: FieldType, version: int) -> Any:
        choose = self._random.choice
        if kind.struct is not None:
            return self.struct(kind.struct, version)
        if kind.element is not None:
            return [self._value(kind.element, version) for _ in range(choose([0, 1, 1, 2]))]
        match kind.name:
            case "boolean":
                return choose([False, True])
            case "float64":
                return choose([0.0, -1.0, 1e300, float("nan")])
            case "string":
                return choose(TEXTS)
            case "uuid":
                return UUID(int=choose([0, 1]))
            case "bytes" | "records":
                return choose([b"", bytes(4), bytes(range(70))])
            case name:
                signed = not name.startswith("u")
                maximum = 2 ** (BITS[name] - signed) - 1
                return choose([0, 0, 1, 1, 2, maximum, *([-1, -2, -maximum - 1] if signed else [])])


@pytest.mark.long
def test_no_request_returns_unknown_server_error() -> None:
    author, topic = Author(1), {"name": "orders", "num_partitions": 2, "replication_factor": 1}
    with guarded_broker(delegation_token_secret_key="key") as broker:
        broker.do(filled(CreateTopicsRequest, {"topics": [topic], "timeout_ms": 10_000}))
        for turn in range(ROUNDS):
            for key, kind in REQUESTS.items():
                if key not in NOT_HERE | ENDS_THE_CLUSTER:
                    versions = range(kind.MIN_VERSION, kind.MAX_VERSION + 1)
                    version = versions[turn % len(versions)]
                    request = author.struct(kind, version)
                    answer = broker.ask(ROOT, request, version)
                    assert ErrorCode.UNKNOWN_SERVER_ERROR not in codes(answer), f"version {version}: {request}"
