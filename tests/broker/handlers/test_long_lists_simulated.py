"""Every API with `Items` has a maximum, and lets the broker serve other clients while it works through a long list."""

import asyncio
from collections import Counter

import pytest

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.security.access import AllowAll
from sprawl.base.wire.client import ClientError
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.field_io import MAX_ELEMENTS
from sprawl_protocol.messages import (
    REQUESTS,
    DeleteGroupsRequest,
    DescribeGroupsRequest,
    FetchPartition,
    FetchRequest,
    FetchTopic,
    FindCoordinatorRequest,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
)
from tests.scenarios.group_scene import OFFSETS, Consumer
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import services_of

COUNT = 2000
IN_ONE_STEP = {
    ApiKey.OFFSET_COMMIT,
    ApiKey.ADD_PARTITIONS_TO_TXN,
    ApiKey.WRITE_TXN_MARKERS,
    ApiKey.INITIALIZE_SHARE_GROUP_STATE,
    ApiKey.READ_SHARE_GROUP_STATE,
    ApiKey.WRITE_SHARE_GROUP_STATE,
    ApiKey.DELETE_SHARE_GROUP_STATE,
    ApiKey.READ_SHARE_GROUP_STATE_SUMMARY,
}
"""Only the maximum bounds these. The first two must keep their order on a relay, and brokers send the others."""
LISTS = [(kind, items) for kind in REQUESTS.values() for items in kind.ITEMS]


def listed(struct, path, within, count):
    first, _, deeper = path.partition(".")
    element = next(field for field in struct.FIELDS if field.name == first).type.element

    def item(number):
        if element.struct is None:
            return f"name-{number}" if element.name == "string" else number
        made = element.struct()
        for field in element.struct.FIELDS:
            if field.type.name == "string":
                setattr(made, field.name, f"name-{number}")
        if deeper or within:
            inner, nested = (deeper, within) if deeper else (within.asked, within.within)
            setattr(made, inner, listed(element.struct, inner, nested, 1))
        return made

    return [item(number) for number in range(count)]


def long_request(kind, items):
    """Returns a request with `COUNT` items, and its newest version that identifies them by name."""
    field = next(field for field in kind.FIELDS if field.name == items.asked.partition(".")[0])
    request = kind(**{field.name: listed(kind, items.asked, items.within, COUNT)})
    newest = 9 if kind.API_KEY <= ApiKey.OFFSET_FETCH else kind.MAX_VERSION
    version = max(version for version in range(newest + 1) if version in field.versions)
    values = {"group_id": "group", "acks": 1, "timeout_ms": 100, "validate_only": True}
    for other in kind.FIELDS:
        if other.name in values and version in other.versions:
            setattr(request, other.name, values[other.name])
    return request, version


async def connect(cluster):
    await eventually(lambda: cluster.members[1].ready, 60)
    links = ClientLinks(cluster.world.driver.runtime, [cluster.members[1].name])
    await create(links, partitions=1, replicas=1, min_isr=1)
    return await links.any()


@pytest.mark.long
def test_no_iteration_of_the_event_loop_handles_a_whole_list(monkeypatch):
    """An item shows in a call of the authorizer, or in its error."""
    items_seen = 0

    def counting(function):
        def count(*arguments, **options):
            nonlocal items_seen
            items_seen += 1
            if items_seen == 1:
                asyncio.get_running_loop().call_soon(end_iteration)
            return function(*arguments, **options)

        return count

    def end_iteration():
        nonlocal items_seen
        iterations.append(items_seen)
        items_seen = 0

    async def scenario(cluster):
        client = await connect(cluster)
        for key_type in (0, 1):
            await client.request(FindCoordinatorRequest(key_type=key_type, coordinator_keys=["key"]), 4)
        monkeypatch.setattr(AllowAll, "authorize", counting(AllowAll.authorize))
        monkeypatch.setattr(ApiError, "__init__", counting(ApiError.__init__))
        longest = Counter()
        for kind, items in LISTS:
            iterations.clear()
            await client.request(*long_request(kind, items))
            longest[kind.API_KEY] = max([longest[kind.API_KEY], *iterations])
        monkeypatch.undo()
        return longest

    iterations = []
    longest = run_cluster(scenario, 1)
    assert {key for key, count in longest.items() if count >= COUNT} == IN_ONE_STEP


def test_long_deletion_of_groups_has_few_appends_and_one_result_for_each_group(monkeypatch):
    names = [f"group-{number}" for number in range(2 * ITEMS_PER_ITERATION)]
    appends = []
    put = CoordinatorWriter._put_records

    def count_append(*arguments, **options):
        appends.append(arguments)
        return put(*arguments, **options)

    async def scenario(cluster):
        client = await connect(cluster)
        consumer = Consumer(cluster.world, cluster)
        assert await consumer.commit(0) is ErrorCode.NONE
        for name in names:
            request = consumer.commit_request(1)
            request.group_id = name
            await client.request(request, 8)

        monkeypatch.setattr(CoordinatorWriter, "_put_records", count_append)
        return await client.request(DeleteGroupsRequest(groups_names=[*names, "unknown", names[0]]), 2)

    results = run_cluster(scenario, 1, {"offsets.topic.num.partitions": "1"}).results
    assert [(result.group_id, result.error_code) for result in results] == [
        *((name, ErrorCode.NONE) for name in names),
        ("unknown", ErrorCode.GROUP_ID_NOT_FOUND),
    ]
    assert len(appends) < 10


@pytest.mark.long
def test_long_list_waits_only_once_for_an_offline_coordinator():
    groups = [OffsetFetchRequestGroup(group_id=f"group-{number}", topics=None) for number in range(COUNT)]

    async def scenario(cluster):
        await eventually(lambda: all(member.ready for member in cluster.members.values()), 60)
        client = await connect(cluster)
        await client.request(FindCoordinatorRequest(coordinator_keys=["group"]), 4)
        image = services_of(cluster.members[1]).image
        await eventually(lambda: OFFSETS in image().topics, 60)
        await cluster.members[3].stop()
        await eventually(lambda: sorted(part.leader for part in image().topics[OFFSETS].partitions) == [-1, 1, 2], 60)

        return await client.request(OffsetFetchRequest(groups=groups), 8, timeout=7)

    settings = {"offsets.topic.num.partitions": "3", "offsets.topic.replication.factor": "1"}
    results = run_cluster(scenario, 3, settings).groups
    assert [result.group_id for result in results] == [group.group_id for group in groups]
    assert {result.error_code for result in results} == {ErrorCode.NONE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}


@pytest.mark.long
def test_long_list_waits_only_once_for_a_coordinator_that_hangs(monkeypatch):
    groups = [OffsetFetchRequestGroup(group_id=f"group-{number}", topics=None) for number in range(COUNT)]
    ask_other = Forwarder.ask_other

    async def hang_on_broker_3(forwarder, node, context, request, timeout):
        if node == 3:
            await asyncio.sleep(timeout)
            raise ClientError("no response")
        return await ask_other(forwarder, node, context, request, timeout)

    async def scenario(cluster):
        await eventually(lambda: all(member.ready for member in cluster.members.values()), 60)
        client = await connect(cluster)
        await client.request(FindCoordinatorRequest(coordinator_keys=["group"]), 4)
        await eventually(lambda: OFFSETS in services_of(cluster.members[1]).image().topics, 60)
        located = await client.request(FindCoordinatorRequest(coordinator_keys=[group.group_id for group in groups]), 4)
        monkeypatch.setattr(Forwarder, "ask_other", hang_on_broker_3)
        return located.coordinators, (await client.request(OffsetFetchRequest(groups=groups), 8, timeout=7)).groups

    coordinators, results = run_cluster(scenario, 3, {"offsets.topic.num.partitions": "3"})
    assert {
        (coordinator.node_id, result.error_code) for coordinator, result in zip(coordinators, results, strict=True)
    } == {
        (1, ErrorCode.NONE),
        (2, ErrorCode.NONE),
        (3, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
    }


@pytest.mark.parametrize(
    ("make", "version"),
    [
        (lambda count: DescribeGroupsRequest(groups=["a-long-name"] * count), 5),
        (lambda count: FetchRequest(topics=[FetchTopic(partitions=[FetchPartition()] * (count - 1))]), 12),
    ],
)
def test_request_with_too_many_items_is_rejected_before_they_are_parsed(make, version):
    kind = type(make(1))
    assert kind.parser(version)(make(MAX_ELEMENTS).encode(version), 0, 0)
    with pytest.raises(ProtocolError, match="more than 100,000 items"):
        kind.parser(version)(make(MAX_ELEMENTS + 1).encode(version), 0, 0)
