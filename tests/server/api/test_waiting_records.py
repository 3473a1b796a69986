"""Records of share groups that wait, over HTTP."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from sprawl.base.contract.calls import NodeAnswers
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.operations.http.decoded_records import RequestReaders
from sprawl.records.reading.mask_rules import UserMasks
from sprawl.server.api.groups import GroupRoutes


async def test_keys_that_the_caller_may_not_see_are_hidden() -> None:
    authorizer: Any = SimpleNamespace(authorize=lambda caller, operation, _, quiet: caller == "admin")
    services: Any = SimpleNamespace(
        image=lambda: None,
        settings=SimpleNamespace(broker=lambda _: SimpleNamespace(sprawl_schema_registry_url="http://127.0.0.1:1")),
        metadata=SimpleNamespace(
            masks_of=lambda user: UserMasks(["patients:key"], MetadataImage(""), authorizer, user)
        ),
    )

    async def waiting(*_: Any) -> Any:
        return NodeAnswers(
            {1: [SimpleNamespace(topic=name, partition=0, offset=1, key="ann") for name in ("orders", "patients")]}, []
        )

    class Routes(GroupRoutes):
        async def _members(self, call: Any, group: str) -> Any:
            return SimpleNamespace(type="share", members=["worker"])

    anything: Any = SimpleNamespace(network=None)
    cluster: Any = SimpleNamespace(calls=SimpleNamespace(ask=waiting), readers=RequestReaders(services, anything))

    async def keys(caller: str) -> list[str | None]:
        call: Any = SimpleNamespace(caller=caller, silent=set())
        return [record.key for record in await Routes(cluster).describe_waiting(call, "g")]

    assert await keys("reader") == ["ann", None]
    assert await keys("admin") == ["ann", "ann"]
