"""Measures `latest()` in a query process with the usual memory limit, on table files that are generated directly.

    python -m tools.bench.latest_keys --keys 30000000

Keys are JSON objects, and a tenth of them have a second version.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import resource
import tempfile
import time
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa
from pyarrow import compute

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.sql import messages
from sprawl.features.sql.query_processes import QueryProcesses
from sprawl.features.tables.conversion import BeginTable
from sprawl.features.tables.converter.parquet_files import FileWriter
from sprawl.features.tables.converter.schema import extended
from sprawl.features.tables.table_columns import NEW_TABLE

_SCHEMA: Final = extended(NEW_TABLE, pa.struct({"version": pa.int64()}), siblings=False)
_FILE_ROWS: Final = 500_000
_SECONDS: Final = 600.0


def _write_files(directory: str, keys: int) -> list[str]:
    paths = []
    rows = keys + keys // 10
    for start in range(0, rows, _FILE_ROWS):
        offsets = np.arange(start, min(start + _FILE_ROWS, rows))
        kafka = compute.make_struct(
            0,
            offsets,
            compute.binary_join_element_wise('{"id":', pa.array(offsets % keys).cast(pa.string()), "}", ""),
            False,
            field_names=["partition", "offset", "key", "tombstone"],
        )
        writer = FileWriter()
        writer.add(compute.make_struct(kafka, offsets // keys, field_names=["kafka", "version"]), _SCHEMA)
        paths.append(f"{directory}/{start}.parquet")
        Path(paths[-1]).write_bytes(writer.finish(_SCHEMA)[0].content)
    return paths


async def _query(paths: list[str]) -> list[int]:
    runtime = RealRuntime()
    processes = QueryProcesses(runtime)
    table = BeginTable(_SCHEMA.columns, _SCHEMA.last_id, "auto", has_registry=False)
    try:
        async with processes.one() as process:
            await process.say(messages.ParseQuery("SELECT count(*), sum(version) FROM latest(t)"))
            await process.say(messages.OpenTopic([(messages.LATEST, "t")], table, paths))
            await process.say(messages.FinishTopic(), _SECONDS)
            result = await process.ask(messages.RunQuery(_SECONDS, 1, 1000), messages.QueryRows, _SECONDS)
    finally:
        await processes.stop()
        runtime.close()
    return list(json.loads(bytes(result.rows))[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=30_000_000)
    keys = parser.parse_args().keys
    with tempfile.TemporaryDirectory(prefix="latest-") as directory:
        paths = _write_files(directory, keys)
        began = time.monotonic()
        result = asyncio.run(_query(paths))
    if result != [keys, keys // 10]:
        raise SystemExit(f"wrong result: {result}")
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu = usage.ru_utime + usage.ru_stime
    print(f"{keys:,} keys: {time.monotonic() - began:.0f} s, {cpu:.0f} CPU s, peak memory {usage.ru_maxrss >> 10} MiB")


if __name__ == "__main__":
    main()
