"""Runs the same traffic with one flow control mechanism off and then on, and checks that no client is worse off."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final
from unittest.mock import patch

from sprawl.node import node
from sprawl_protocol.messages import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
)
from tools.simulate.cluster import DIRECTORY, SimulatedCluster
from tools.simulate.flow.broker_state import running_brokers
from tools.simulate.flow.client import FlowPeriod
from tools.simulate.flow.comparison import ClientMeasurement, WorseOffError, regressions
from tools.simulate.flow.cpu_cost import produce_cpu_cost
from tools.simulate.flow.leader_connection import LeaderConnection
from tools.simulate.flow.mechanisms import MECHANISMS
from tools.simulate.flow.producers import DELETED_TOPIC, produce
from tools.simulate.flow.progress import RESPONSE_SECONDS, ProgressError
from tools.simulate.flow.traffic import FOLLOWER, OLD_BATCH_BYTES, OLD_TOPIC
from tools.simulate.http_api import HTTP_SETTINGS, serving_http
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

log = logging.getLogger(__name__)

_BROKERS: Final = 3
_BOOTSTRAP: Final = "n2"
"""With `sprawl.routing=any`, this broker relays the requests for the topics that broker 1 leads."""
_SAMPLE_SECONDS: Final = 0.002
_SETTINGS: Final = {
    "auto.create.topics.enable": "false",
    "log.retention.ms": "-1",
    "log.roll.ms": "604800000",
    "min.insync.replicas": "1",
    "sprawl.memory.bytes": str(1 << 20),
}


class FlowStory(Story):
    """Compares clients with a flow control mechanism on and off.

    The seed or the option `mechanism` selects the mechanism. Other options replace fields of `FlowTraffic`.
    """

    name = "flow"
    variants = 2

    def build(self) -> ClientStage:
        choices = self.choices
        rotation = [name for name, mechanism in MECHANISMS.items() for _ in range(mechanism.weight)]
        name = choices.option("mechanism", rotation[choices.plan.seed % len(rotation)])
        if name not in MECHANISMS:
            raise ValueError(f"mechanism {name} is not one of {', '.join(MECHANISMS)}")

        self._mechanism = MECHANISMS[name]
        self._is_on = self.earlier is not None
        seconds = choices.option("seconds", self._mechanism.traffic_seconds)
        self._traffic = choices.with_options(self._mechanism.draw_traffic(choices.rng("traffic"), seconds))
        self._active: set[str] = set()
        self.measurements = [ClientMeasurement(client.name, client.role) for client in self._traffic.clients]

        pace = ClientPace.drawn(choices.rng("pace"))
        settings = _SETTINGS | streams_settings(pace)
        settings |= self._mechanism.on_settings if self._is_on else self._mechanism.off_settings
        if self._traffic.serves_http:
            settings |= HTTP_SETTINGS
        self._cluster = SimulatedCluster(self.simulation, _BROKERS, settings, settings_of=self._settings_of)
        return ClientStage(self._cluster, names_of(self._cluster), pace, choices)

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        """Draws no workloads, because their requests would differ between the two runs."""
        return ()

    @contextmanager
    def patched(self) -> Iterator[None]:
        with ExitStack() as patches:
            patches.enter_context(patch.object(node, "WAL_SEGMENT_BYTES", self._traffic.wal_segment_bytes))
            if self._traffic.cpu_seconds_per_batch:
                patches.enter_context(produce_cpu_cost(self.simulation, self._traffic.cpu_seconds_per_batch))
            if self._traffic.serves_http:
                patches.enter_context(serving_http())
            if not self._is_on:
                patches.enter_context(self._mechanism.off_patch())
            yield

    async def begin(self) -> None:
        self._cluster.start()
        for member in self._cluster.members.values():
            while not member.ready:
                assert member.up, f"{member.name} does not start: {member.endings or member.life}"
                await asyncio.sleep(0.1)

        await self._create_topics()
        await self._write_old_records()

        for member in self._cluster.members.values():
            member.machine.disk.bytes_per_second = self._traffic.disk_bytes_per_second
            member.machine.disk.cold_reads = self._traffic.cold_read_share
            member.machine.disk.cold_prefix = f"{DIRECTORY}/{OLD_TOPIC}-"

    async def play(self, workloads: RunningWorkloads) -> None:
        period = FlowPeriod(self.simulation, _BOOTSTRAP, self._traffic.seconds)
        self._sample_activity(period)
        if self._traffic.follower_pause_seconds:
            self.spawn(self._pause_follower(period))

        clients = {
            client.name: self.spawn(client.run(period, measurement))
            for client, measurement in zip(self._traffic.clients, self.measurements, strict=True)
        }
        await asyncio.wait(clients.values(), timeout=period.seconds + RESPONSE_SECONDS)

        if stalled := [name for name, task in clients.items() if not task.done()]:
            raise ProgressError(
                f"{self._variant}, these clients still wait {RESPONSE_SECONDS:g} s after the traffic has ended: "
                f"{', '.join(stalled)}"
            )

    async def finish(self) -> None:
        self.simulation.check_errors()
        for client in self.measurements:
            rate = client.volume / client.seconds
            log.info("%s, %s has a p99 of %.3f s at %.0f/s", self._variant, client.name, client.p99, rate)

        if self.earlier is None:
            assert self._mechanism.name not in self._active, f"{self._variant}, the mechanism is still active"
            return

        self.done[self._mechanism.compared_event] += 1
        self.done.update(MECHANISMS[name].active_event for name in self._active)
        problems = regressions(
            baseline=self.earlier.measurements,
            candidate=self.measurements,
            margin_seconds=self._traffic.margin_seconds,
            exempt=self._mechanism.exempt,
        )
        if description := ", and ".join(problems):
            raise WorseOffError(f"{self._variant}, {description}")

    @property
    def _variant(self) -> str:
        return f"with {self._mechanism.name} {'on' if self._is_on else 'off'}"

    def _settings_of(self, broker_id: int) -> dict[str, str]:
        """Draws a broker's own settings. Its replica fetches are large enough to keep up with an import."""
        fetch_bytes = self.choices.rng(f"replica fetch size {broker_id}").choice([1, 4]) << 20
        return self.choices.start_settings(broker_id, fixed=_SETTINGS) | {"replica.fetch.max.bytes": str(fetch_bytes)}

    async def _create_topics(self) -> None:
        topics = [CreatableTopic(name=DELETED_TOPIC, num_partitions=1, replication_factor=1)]
        for name, topic in self._traffic.topics.items():
            log.info("topic %s: %s", name, topic)
            assignments = [
                CreatableReplicaAssignment(partition_index=index, broker_ids=list(topic.replicas))
                for index in range(topic.partitions)
            ]
            topics.append(CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=assignments))

        client = await self.stage.links().any()
        request = CreateTopicsRequest(topics=topics, timeout_ms=2000)
        response = await client.request(request, expect=CreateTopicsResponse)
        assert not any(topic.error_code for topic in response.topics), response

        # For a topic that never existed, every broker but the controller would first wait for newer metadata.
        deletion = DeleteTopicsRequest(topic_names=[DELETED_TOPIC], timeout_ms=2000)
        deleted = await client.request(deletion, version=5, expect=DeleteTopicsResponse)
        assert not deleted.responses[0].error_code, deleted
        await asyncio.sleep(2.0)  # until the followers fetch

    async def _write_old_records(self) -> None:
        period = FlowPeriod(self.simulation, _BOOTSTRAP, seconds=0.0)
        for name, topic in self._traffic.topics.items():
            leader = await LeaderConnection(period, name).open()
            for _ in range(topic.old_batches):
                await produce(leader, name, {0: OLD_BATCH_BYTES})

    async def _pause_follower(self, period: FlowPeriod) -> None:
        host = self._cluster.members[FOLLOWER].machine
        await period.sleep_until(self.choices.rng("follower pause").uniform(0.3, 0.6) * period.seconds)
        host.pause()
        await asyncio.sleep(self._traffic.follower_pause_seconds)
        host.resume()
        self.done["follower pause"] += 1

    def _sample_activity(self, period: FlowPeriod) -> None:
        """Records which mechanisms are active, repeatedly until the period is over."""
        names = MECHANISMS.keys() if self._is_on else {self._mechanism.name}
        for _, broker in running_brokers([self._cluster]):
            self._active |= {name for name in names - self._active if MECHANISMS[name].is_active(broker)}

        if not period.is_over:
            self.simulation.at(self.simulation.now + _SAMPLE_SECONDS, lambda: self._sample_activity(period))
