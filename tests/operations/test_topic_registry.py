"""Commands use the schema registry that the nodes use."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError
from sprawl.operations.records.topic_registry import schemas_of
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.records import Record


class ClusterWithAnotherRegistry:
    async def brokers(self) -> list[int]:
        return [3]

    async def ask(self, message: Any, answer: Any, broker: int) -> Any:
        assert message.resources[0].configuration_keys == ["sprawl.schema.registry.url"]
        return SimpleNamespace(results=[SimpleNamespace(configs=[SimpleNamespace(config_source=4)])])

    async def http(self, method: str, path: str, *, answer: type) -> Any:
        if not path.startswith("/v1/schema-registry/schemas/ids/7"):
            raise ClusterRefusedError("not found", NOT_FOUND)
        return {"schema": '"string"'}


async def test_schemas_come_from_the_registry_that_the_nodes_use() -> None:
    schemas = await schemas_of(ClusterWithAnotherRegistry(), RealRuntime(), 10)  # type: ignore[arg-type]
    assert schemas is not None
    known = await schemas.contents("orders", Record(0, 0, None, b"\0\0\0\0\x07\x04ab"))
    assert known[RecordPart.VALUE].json == "ab"
    unknown = await schemas.contents("orders", Record(0, 0, None, b"\0\0\0\0\x08\x04ab"))
    assert "schema 8: schema registry of this cluster does not have it" in unknown[RecordPart.VALUE].problem
