"""Records of share groups that wait, over HTTP."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from sprawl.api.decoded_records import RequestReaders
from sprawl.api.groups import GroupRoutes


async def test_keys_that_the_caller_may_not_see_are_hidden() -> None:
    services: Any = SimpleNamespace(
        image=lambda: None,
        settings=SimpleNamespace(
            broker=lambda _: SimpleNamespace(
                sprawl_masked_fields=("patients:key",), sprawl_schema_registry_url="http://127.0.0.1:1"
            )
        ),
        metadata=SimpleNamespace(
            authorizer=SimpleNamespace(authorize=lambda caller, operation, _, quiet: caller == "admin")
        ),
    )

    async def waiting(*_: Any) -> Any:
        return [{"topic": name, "offset": 1, "key": "ann"} for name in ("orders", "patients")], []

    class Routes(GroupRoutes):
        async def _members(self, call: Any) -> Any:
            return SimpleNamespace(type="share")

    anything: Any = SimpleNamespace(network=None)
    cluster: Any = SimpleNamespace(waiting=waiting, readers=RequestReaders(services, anything))

    async def keys(caller: str) -> list[str | None]:
        call: Any = SimpleNamespace(caller=caller, path={"group": "g"}, query={"limit": 9}, silent=set())
        return [each["key"] for each in await Routes(cluster).describe_waiting(call)]

    assert await keys("reader") == ["ann", None]
    assert await keys("admin") == ["ann", "ann"]
