"""Settings and requests for topics that can be undeleted."""

from __future__ import annotations

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.deleted_topics import UndeleteQuery
from sprawl.base.security.access import ANONYMOUS
from sprawl.cluster.calls.node_calls import CallUser
from tests.tiers.world import TieredWorld
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY

KEEPING = {"sprawl.deleted.topic.retention.ms": "86400000", "diskless.storage.system.enable": "true"}
PLAIN = {"remote.storage.enable": "false"}
DISKLESS = {"diskless.enable": "true", "internal.segment.bytes": "100000"}


async def order(world: TieredWorld, method: NodeCall, topic: str = TOPIC, **fields):
    member = world.cluster.up[0]
    calls = member.node.services.metadata.calls
    return await member.machine.run(
        calls.ask_controller(method, UndeleteQuery(topic=topic, **fields), CallUser(ANONYMOUS))
    )


def kept_on(member) -> list[str]:
    return [name for name in member.node.services.runtime.files.list(DIRECTORY) if name.endswith("-kept-delete")]
