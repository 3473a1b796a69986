"""Only an erasure and a purge remove records that were set aside, and they remove no more than they must.

Each scenario also runs with the planted bugs that it must detect.
"""

import asyncio
import json
import posixpath

import pytest

from sprawl.base.contract.deleted_topics import UNDELETE_TOPIC
from sprawl.storage.files.segment import file_name
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.identifiers import text_of
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tests.scenarios.deleted_topics import PLAIN, kept_on, order
from tests.scenarios.erasure import COMPACTED, ERASED, SETTINGS, STAYS, holders, produce, purge
from tests.tiers.world import run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY
from tools.simulate.http_api import HTTP_SETTINGS, SimulatedHttpExchange, serving_http
from tools.simulate.planting import Mutant, planted

pytestmark = pytest.mark.long

KEY = "c7"
MIB = 1024 * 1024


def play(story, nodes=1, **settings):
    async def whole(world):
        await world.start(nodes, PLAIN | COMPACTED)
        await produce(world, b"first", STAYS)
        await asyncio.sleep(5)  # the brokers verify their buckets
        await story(world)

    with serving_http():
        run_tiered_cluster(1, whole, nodes=nodes, settings=SETTINGS | HTTP_SETTINGS | settings, limit=120)


def batch(offset, *keys, codec=Codec.NONE, padding=0):
    values = [(ERASED if key == KEY else STAYS) + bytes(padding) for key in keys]
    records = [Record(at, 1000 + at, key.encode(), values[at]) for at, key in enumerate(keys)]
    return offset.to_bytes(8) + bytes(build_batch(records, compression=codec))[8:]


def damaged(content):
    return content[:-1] + b"\xff"


def cut(world, time_ms, offset=0):
    return f"{DIRECTORY}/cut.{world.leader.topic_id.hex}.0.{offset}.{time_ms}-stray/{TOPIC}-0/{file_name(offset)}"


async def store(member, path, content):
    async def write():
        files = member.node.services.runtime.files
        directory = posixpath.dirname(path)
        files.make_dirs(directory)
        files.write_atomic(path, content)
        while directory != DIRECTORY:
            directory = posixpath.dirname(directory)
            files.sync_dir(directory)

    await member.machine.run(write())
    return path


def stray_files(member):
    names = member.machine.disk.names

    def below(path):
        if not names.is_directory(path):
            return [path]
        return [file for entry in names.entries(path) for file in below(f"{path}/{entry}")]

    return {path: bytes(names.get(path).data) for path in below(DIRECTORY) if "-stray/" in path}


def stray_records(member):
    """Returns the offset, timestamp and key of each record that an import would read."""
    segments = [data for path, data in stray_files(member).items() if path.endswith(".log")]
    records = [record for data in segments for at, _ in headers(data) for record in records_of(data, at)]
    return sorted((record.offset, record.timestamp, bytes(record.key).decode()) for record in records)


async def ask(world, method, target, expected=200):
    transport, exchange = await world.world.driver.runtime.network.connect(SimulatedHttpExchange, "n1", 9644)
    transport.write(f"{method} {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
    status, body = await exchange.response()
    assert status == expected, body
    return json.loads(body)


async def erase(world, expected=200):
    return await ask(world, "DELETE", f"/v1/topics/{TOPIC}/keys/{KEY}", expected)


async def check(world):
    return await ask(world, "GET", f"/v1/topics/{TOPIC}/keys/{KEY}/copies")


async def assert_erased(world):
    result = await check(world)
    assert result["readable"] is False, result
    assert holders(world, ERASED) == []


def test_erasure_removes_only_the_values_of_the_key():
    async def story(world):
        (member,) = world.cluster.up
        mixed = batch(0, KEY, "a", KEY, "b", codec=Codec.ZSTD) + batch(4, KEY) + batch(5, "c")
        await store(member, cut(world, 1), mixed)
        moved = f"{DIRECTORY}/{TOPIC}-0.{text_of(world.leader.topic_id)}-stray/{file_name(10)}"
        await store(member, moved, batch(10, "d", KEY))
        before = stray_files(member)

        plan = await ask(world, "GET", f"/v1/topics/{TOPIC}/set-aside-key?keys=Yzc=")
        assert {f"{DIRECTORY}/{row['file']}": row["records"] for row in plan["values"]} == {cut(world, 1): 3, moved: 1}
        assert (await check(world))["readable"]
        assert stray_files(member) == before

        assert sum(copy["records"] for copy in (await erase(world))["copies"]) == 4
        member.crash()
        member.start()
        await asyncio.sleep(10)
        assert stray_records(member) == [(1, 1001, "a"), (3, 1003, "b"), (5, 1000, "c"), (10, 1000, "d")]
        await assert_erased(world)

    play(story)


def test_erasure_removes_damaged_bytes_and_keeps_the_intact_batches_around_them():
    async def story(world):
        (member,) = world.cluster.up
        await store(member, cut(world, 1), batch(0, "a") + damaged(batch(1, KEY)) + batch(2, "b", KEY))
        await store(member, cut(world, 2, 10), batch(10, "c"))
        await store(member, cut(world, 2, 10) + ".damaged", batch(10, "c") + damaged(batch(11, KEY)))
        repairing = f"{DIRECTORY}/{TOPIC}-0/damaged-copy/former-1/{file_name(20)}"
        await store(member, repairing, damaged(batch(20, "d")) + batch(21, KEY))

        values = {f"{DIRECTORY}/{copy['file']}": copy["records"] for copy in (await check(world))["copies"]}
        assert (values.get(cut(world, 1)), values.get(repairing)) == (1, 1), "values after the damage are found"
        assert "damaged-copy" in (await erase(world, 409))["detail"]
        assert stray_records(member) == [(0, 1000, "a"), (2, 1000, "b"), (10, 1000, "c")]
        assert (await check(world))["readable"], "a running repair keeps its copy"
        member.machine.disk.delete(repairing)
        await assert_erased(world)

    play(story)


def test_repeated_erasure_covers_an_offline_broker_and_a_later_copy():
    async def story(world):
        offline = world.cluster.members[3]
        await store(offline, cut(world, 1), batch(0, "a", KEY))
        offline.crash()
        await asyncio.sleep(15)
        assert "broker 3" in (await erase(world, 409))["detail"]
        offline.start()
        await asyncio.sleep(15)
        await store(world.cluster.members[2], cut(world, 2), batch(0, KEY))

        result = await check(world)
        assert {copy["node"] for copy in result["copies"] if copy["records"]} == {2, 3}
        assert any("--yes" in note for note in result["notes"])
        await erase(world)
        await assert_erased(world)

    play(story, nodes=3)


@pytest.mark.parametrize("power_fails", [False, True])
def test_crash_during_a_rewrite_loses_no_other_record(power_fails):
    async def story(world):
        (member,) = world.cluster.up
        content = b"".join(batch(2 * number, "a", KEY, padding=400_000) for number in range(8))
        path = await store(member, cut(world, 1), content)
        erasing = asyncio.create_task(erase(world))
        while len(stray_files(member).get(f"{path}.cleaned", b"")) < MIB:
            assert not erasing.done()
            await asyncio.sleep(0.0002)
        erasing.cancel()
        (member.crash if power_fails else member.kill)()
        member.start()
        await asyncio.sleep(10)
        assert stray_files(member)[path] == content

        await erase(world)
        assert stray_records(member) == [(2 * number, 1000, "a") for number in range(8)]
        assert list(stray_files(member)) == [path]
        await assert_erased(world)

    play(story)


def test_concurrent_erasures_of_one_file_both_take_effect():
    async def story(world):
        (member,) = world.cluster.up
        await store(member, cut(world, 1), b"".join(batch(3 * at, "a", "b", KEY, padding=400_000) for at in range(3)))
        targets = (f"/v1/topics/{TOPIC}/set-aside-key?keys={key}" for key in ("Yzc=", "Yg=="))
        await asyncio.gather(*(ask(world, "DELETE", target) for target in targets))
        assert stray_records(member) == [(3 * at, 1000, "a") for at in range(3)]

    play(story)


def test_full_disk_removes_deleted_topics_but_keeps_the_copies_and_names_them():
    async def story(world):
        (member,) = world.cluster.up
        disk = member.machine.disk
        logs = member.node.services.logs
        content = batch(5, "a", "b", padding=4 * MIB)
        paths = [await store(member, cut(world, time, 5), content) for time in (9, 10)]
        await world.make_topic(1, PLAIN, "deleted")
        await produce(world, b"a", STAYS, "deleted")
        await world.delete_topic("deleted")
        await world.until(lambda: kept_on(member))

        disk.capacity = disk.used
        producing = asyncio.create_task(produce(world, b"a", STAYS))
        await world.until(lambda: logs.full)
        await asyncio.sleep(30)
        assert not kept_on(member)
        assert stray_files(member) == dict.fromkeys(paths, content)
        (alert,) = [alert for alert in await ask(world, "GET", "/v1/alerts") if alert["name"] == "SprawlDiskFull"]
        assert all(path.rsplit("/", 2)[0] in json.dumps(alert) for path in paths)

        disk.capacity += 100 * MIB
        await producing

    play(story, **{"sprawl.disk.reserve.bytes": str(12 * MIB)})


def test_purge_removes_the_copies_of_its_topic_and_a_deletion_keeps_them():
    async def story(world):
        (member,) = world.cluster.up
        path = await store(member, cut(world, 1), batch(0, KEY))
        unknown = await store(member, path.replace(world.leader.topic_id.hex, "7" * 32), batch(0, "a"))
        await world.delete_topic()
        await asyncio.sleep(10)
        await order(world, UNDELETE_TOPIC)
        await asyncio.sleep(10)
        assert stray_files(member).keys() == {path, unknown}
        await purge(world)
        await asyncio.sleep(10)
        assert stray_files(member).keys() == {unknown}
        (event,) = [event for event in await ask(world, "GET", "/v1/events") if event["kind"] == "stray-removed"]
        assert (event["broker"], event["path"], event["start"], event["end"]) == (1, path.rsplit("/", 2)[0], 0, 1)

    play(story)


def test_deletion_without_retention_removes_the_copies():
    async def story(world):
        (member,) = world.cluster.up
        await store(member, cut(world, 1), batch(0, KEY))
        await world.delete_topic()
        await asyncio.sleep(10)
        assert not stray_files(member)

    play(story, **{"sprawl.deleted.topic.retention.ms": "0"})


ERASER = "sprawl.features.erasure.set_aside:SetAsideFiles"
DELETED_LOGS = "sprawl.broker.partitions.deleted_logs:DeletedLogs"
PLANTED_BUGS = [
    (
        Mutant(
            "erasures do not wait for each other",
            "sprawl.features.erasure.feature:ErasureFeature._search",
            "self._rewriting if erases else ",
            "",
        ),
        test_concurrent_erasures_of_one_file_both_take_effect,
    ),
    (
        Mutant("the plan erases", f"{ERASER}._visit", "if self._erases and ", "if "),
        test_erasure_removes_only_the_values_of_the_key,
    ),
    (
        Mutant("a file with the key is deleted", f"{ERASER}._visit", "if not name.endswith(SUFFIX):", "if True:"),
        test_erasure_removes_only_the_values_of_the_key,
    ),
    (
        Mutant("damaged bytes are kept", f"{ERASER}._visit", "(counts or is_damaged)", "counts"),
        test_erasure_removes_damaged_bytes_and_keeps_the_intact_batches_around_them,
    ),
    (
        Mutant(
            "a deletion removes copies",
            f"{DELETED_LOGS}._remove_purged_copies",
            "not is_live_or_kept(image, topic_id)",
            "True",
        ),
        test_purge_removes_the_copies_of_its_topic_and_a_deletion_keeps_them,
    ),
]


@pytest.mark.parametrize(("bug", "scenario"), PLANTED_BUGS, ids=[bug.name for bug, _ in PLANTED_BUGS])
def test_planted_bug_is_detected(bug, scenario):
    with planted(bug), pytest.raises((AssertionError, ProtocolError, TimeoutError)):
        scenario()
