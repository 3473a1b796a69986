"""A node that has lost its metadata log, or has it damaged: filled by the others, and a voter again once it has all."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from sprawl.storage.files.directories import STRAY
from sprawl_protocol.records import headers
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember

METADATA = f"{DIRECTORY}/__cluster_metadata-0"


def gone(member: SimulatedMember) -> None:
    names = member.machine.disk.names
    for name in names.entries(METADATA):
        names.remove(f"{METADATA}/{name}")


def damaged(member: SimulatedMember) -> None:
    names = member.machine.disk.names
    path = next(f"{METADATA}/{name}" for name in names.entries(METADATA) if name.endswith(".log"))
    member.machine.disk.corrupt(path, 70)


def ends_early(member: SimulatedMember) -> None:
    """Removes exactly the last batch of its log, so that the rest is sound."""
    names = member.machine.disk.names
    logs = [f"{METADATA}/{name}" for name in sorted(names.entries(METADATA)) if name.endswith(".log")]
    file = names.get(next(path for path in reversed(logs) if names.get(path).data))
    file.replace(bytes(file.data[: list(headers(file.data))[-1][0]]))


def is_voter(member: SimulatedMember) -> bool:
    node = member.node
    if node is None or node.services is None or not node.ready:
        return False
    quorum = node.services.quorum
    return quorum.me in quorum.voters and not quorum.has_lost_log


@pytest.mark.parametrize("harm", [gone, damaged, ends_early])
def test_one_of_three_is_filled_by_the_others_and_then_votes_as_before(harm: Callable[[SimulatedMember], None]) -> None:

    async def story(cluster: SimulatedCluster) -> None:
        members = list(cluster.members.values())
        await eventually(lambda: all(is_voter(each) for each in members))
        await eventually(lambda: all(len(each.node.services.quorum.voters) == 3 for each in members if each.node))  # type: ignore[union-attr]
        await asyncio.sleep(5)
        struck, others = members[0], members[1:]  # it founded the cluster: its log begins when it voted alone
        struck.kill()
        harm(struck)
        struck.restart()
        await eventually(lambda: is_voter(struck))
        aside = [name for name in struck.machine.disk.names.entries(DIRECTORY) if name.endswith(STRAY)]
        assert aside, "it noticed, and did not vote with what it had"
        others[0].kill()
        await eventually(lambda: any(each.node.services.quorum.leading for each in (struck, others[1]) if each.node))  # type: ignore[union-attr]

    run_cluster(story, 3, {}, seed=11, limit=300)
