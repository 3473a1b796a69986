"""Three partitioners write keys while a topic grows and is compacted. All readers agree with a dictionary."""

import asyncio
import json
import re
from base64 import b64encode
from pathlib import Path
from random import Random

import duckdb
import pyarrow as pa
import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.operations.errors import NOT_FOUND, PARTIAL, UNHEALTHY
from sprawl_protocol.keys import usual_partitions
from tests.features.tables.readers import by_pyiceberg
from tests.records.reading.newest_keys import ID, REGION, values_of
from tests.records.reading.producing import avro_record, command, erase, framed, register, send
from tests.server.api.asked import asked

MANUAL = Path(__file__).parents[3] / "docs/how-to/tables.md"
KEYS = [f"m{number}" for number in range(12)]
COMPACTED = {"cleanup.policy": "compact"}


def by_view(table):
    view = re.search(r"CREATE VIEW customers AS(.*?);", MANUAL.read_text(), re.DOTALL)[1]
    with duckdb.connect() as connection:
        connection.register("stored", pa.Table.from_pylist(by_pyiceberg(table)[0]))
        current = re.sub(r"iceberg_scan\(.*?\)", "stored", view)
        return dict(connection.sql(f"SELECT decode(kafka.key), n FROM ({current})").fetchall())


async def create(api, partitions, configs):
    assert (await api.ask("POST", "/v1/topics", {"name": "t", "partitions": partitions, "configs": configs}))[0] == 201


@pytest.mark.long
async def test_all_readers_agree_with_a_dictionary(tmp_path):
    rng, current, number = Random(7), {}, 0
    async with asked(tmp_path / "node", log_cleaner_backoff_ms="50") as api:
        await create(api, 2, COMPACTED | {"max.compaction.lag.ms": "1"})
        for partitions, erasure in ((3, ()), (5, ("--erase-lag", "60"))):
            assert "is compacted" in (await command(api, "alter", "t", "-p", str(partitions), "--yes")).stderr
            for _ in range(50):
                key, number = rng.choice(KEYS), number + 1
                current[key] = rng.choice([number, number, None])
                value = current[key] and b'{"n": %d}' % number
                partition = rng.choice(usual_partitions(key.encode(), partitions))
                await send(api, "t", (key.encode(), value), partition=partition, timestamp=1000 + number)
            live = {key: n for key, n in current.items() if n}
            newest = {key: (await values_of(api, "t", key) or [None])[0] for key in KEYS}
            assert {key: json.loads(value)["n"] for key, value in newest.items() if value} == live
            _, answer = await api.ask("POST", "/v1/sql", {"query": "SELECT decode(kafka.key), n FROM latest(t)"})
            assert dict(answer["rows"]) == live
            words = ["table", "run", "t", "--to", str(tmp_path / "lake"), "--once", *erasure]
            words += ["-b", f"127.0.0.1:{api.world.node.addresses[0][2]}"]
            written = await asyncio.to_thread(CliRunner().invoke, cli.app, words)
            assert written.exit_code == 0, written.output
            assert by_view(tmp_path / "lake/topics/t") == live
        for key in KEYS[1:]:
            assert (await api.ask("DELETE", f"/v1/topics/t/keys/{key}"))[1]["gaps"] == []
            assert not any(await values_of(api, "t", key, "?history=true"))
        assert (await erase(api, "--key", KEYS[1], "--check")).exit_code == 0
        assert await values_of(api, "t", KEYS[0]) == [newest[KEYS[0]]]


async def test_erase_plans_and_writes_a_tombstone_for_each_form_of_a_key(tmp_path):
    async with asked(tmp_path) as api:
        await create(api, 2, COMPACTED)
        first, _ = await register(api, "t-key", avro_record("Key", ID))
        second, _ = await register(api, "t-key", avro_record("Key", ID, REGION))
        await send(api, "t", (framed(first, b"\x02"), b"a"), (framed(second, b"\x02\x04eu"), b"b"))
        await send(api, "t", (framed(first, b"\x02"), b"c"), (framed(first, b"\x04"), b"other"), partition=1)
        steps = (
            ([], 0, 1, "missing", []),
            (["--check"], UNHEALTHY, 1, "missing", [0, 0, 1]),
            (["--yes"], 0, 1, "written", [0, 0, 1]),
            (["--check"], 0, 0, "present", []),
        )
        for flags, code, values, state, on_disk in steps:
            result = await erase(api, "--key", '{"id": 1}', *flags)
            copies = json.loads(result.stdout)
            rows = [(row["partition"], row["records"], row["tombstone"]) for row in copies if row["place"] != "disk"]
            assert (result.exit_code, rows) == (code, [(partition, values, state) for partition in (0, 0, 1)])
            assert [row["partition"] for row in copies if row["place"] == "disk"] == on_disk
        assert await values_of(api, "t", '{"id": 2}') == ["other"]
        assert (await erase(api, "--key", '{"id": 9}', "--yes")).exit_code == NOT_FOUND
        assert (await erase(api, "--key", '{"id": 9}', "--check")).exit_code == 0
        assert (await erase(api, "--key", '{"name": 1}', "--check")).exit_code == NOT_FOUND
        assert (await erase(api, "--key", "none", "--yes")).exit_code == NOT_FOUND
        assert (await command(api, "erase", "t", "--key", '{"id": 9}', "--check")).exit_code == PARTIAL, "without HTTP"
        await send(api, "t", (framed(first, b"\x06"), b"d"))
        without_http = await command(api, "erase", "t", "--key", '{"id": 3}', "--yes")
        assert (without_http.exit_code, "--http" in without_http.stderr) == (UNHEALTHY, True)


async def test_commands_name_the_other_partition_of_a_key(tmp_path):
    async with asked(tmp_path) as api:
        await create(api, 2, COMPACTED)
        own = usual_partitions(b"k", 2)[0]
        await send(api, "t", (b"k", b"old"), partition=1 - own, timestamp=1)
        produce = ("produce", "t", "--key", "k")
        assert f"partitions {1 - own} have earlier" in (await command(api, *produce, "--value", "new")).stderr
        await command(api, *produce, "--tombstone", "--partition", str(own))
        assert f"partitions {1 - own} keep older" in (await command(api, "get", "t", "k")).stderr
        await command(api, *produce, "--tombstone")
        copies = (await api.get("/v1/topics/t/keys/k/copies"))["copies"]
        assert {copy["tombstone"] for copy in copies if copy["place"] == "partition"} == {"present"}


async def test_text_gets_no_all_clear_among_binary_keys(tmp_path):
    async with asked(tmp_path) as api:
        await create(api, 1, COMPACTED)
        await send(api, "t", ((7).to_bytes(8), b"value"))
        assert (await erase(api, "--key", "7", "--check")).exit_code == PARTIAL
        assert (await erase(api, "--base64", "--key", "AAAAAAAAAAc=", "--check")).exit_code == UNHEALTHY
        assert (await erase(api, "--base64", "--key", "AAAAAAAAAAg=", "--check")).exit_code == 0


@pytest.mark.long
async def test_tombstone_for_a_row_that_only_the_table_has_takes_the_rows_key(tmp_path):
    async with asked(tmp_path) as api:
        await create(api, 2, {"cleanup.policy": "compact,delete", "retention.ms": "-1", "sprawl.table.mode": "json"})
        schema, _ = await register(api, "t-key", avro_record("Key", ID))
        await send(api, "t", (framed(schema, b"\x02"), b'{"n": 1}'), partition=1)
        key = ("--key", '{"id": 1}')
        assert [row["records"] for row in json.loads((await erase(api, *key)).stdout)] == [1, 1]
        assert (await command(api, "trim", "t", "--yes")).exit_code == 0
        erased = await erase(api, *key, "--yes")
        assert erased.exit_code == 0, erased.output
        (row,) = (row for row in json.loads(erased.stdout) if row["tombstone"])
        assert (row["place"], row["partition"], row["tombstone"]) == ("table", 1, "written")
        assert await values_of(api, "t", b64encode(framed(schema, b"\x02")).decode(), "?encoding=base64") == [None]
        assert (await erase(api, *key, "--check")).exit_code == 0
