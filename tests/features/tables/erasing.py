"""A table writer that also erases keys."""

import io

from pyarrow import parquet

from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.tiers.objects.store import ObjectStore, Policy
from tests import unguarded
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulate.tables import SimulatedTopic, rows_of
from tools.simulated_runtime import Simulation

ERASING = WriterSettings(TableMode.JSON, 1.0, merged_files=3, erase_lag_seconds=60)


class ErasingWorld:
    def __init__(self, runtime):
        self.runtime = runtime
        self.topic = SimulatedTopic(2, runtime)
        self.topic.healthy = True
        self.bucket = Bucket()
        self.faults = StoreFaults()
        policy = Policy(deadline=20.0, attempt=5.0)
        self.store = ObjectStore(Faulty(InMemory(self.bucket, runtime), self.faults, runtime), runtime, policy)

    def send(self, key, value, partition=0, timestamp=1000):
        self.topic.partitions[partition].append([value], key=key, timestamp=timestamp)

    async def write(self, settings=ERASING, *, once=False):
        lake, converter = unguarded.lake(self.store, "memory", self.runtime), ConverterProcess(self.runtime)
        await TableWriter(TopicReader(self.topic, "orders"), lake, converter, self.runtime, settings).run(once=once)

    async def tables(self):
        return await unguarded.lake(self.store, "memory", self.runtime).open("orders", self.topic.id)

    async def in_tables(self):
        tables = await self.tables()
        return sorted(map(place, await rows_of(tables.rows, self.store) + await rows_of(tables.invalid, self.store)))

    def in_files(self):
        files = [data for key, (data, _) in self.bucket.objects.items() if key.endswith(".parquet")]
        return sorted({place(row) for data in files for row in parquet.read_table(io.BytesIO(data)).to_pylist()})


def place(row):
    return row["kafka"]["partition"], row["kafka"]["offset"]


def run_erasure(story, seed=1):
    with Simulation(seed=seed) as simulation:
        node = simulation.node("writer")
        simulation.run(story(ErasingWorld(node.runtime)), on=node, limit=10_000)
