"""Commits offsets in a simulated cluster, as consumers with `assign()` do."""

from sprawl_protocol import messages as m
from tools.simulate.clients import TOPIC
from tools.simulate.group_link import GroupLink


async def commit(world, groups, offset):
    partitions = [m.OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)]
    topics = [m.OffsetCommitRequestTopic(name=TOPIC, partitions=partitions)]
    for group in groups:
        request = m.OffsetCommitRequest(group_id=group, generation_id_or_member_epoch=-1, topics=topics)
        while await GroupLink(world.operator.links, group).ask(request, m.OffsetCommitResponse, 5) is None:
            pass
