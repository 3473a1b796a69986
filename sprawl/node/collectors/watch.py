"""Assembles a broker's monitoring: metrics, alerts, and a task that evaluates them every few seconds.

`installed` registers the metrics and wraps the request handlers with counters, and `start` and `stop` control the task.
Until then, `watch_start` raises an alert if startup does not finish. A failure here loses measurements, but never stops
the broker.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import Counter as Counts
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from sprawl.base.config.http_settings import AlertSilence, silenced_until
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import THIS_NODE
from sprawl.base.reporting.alerts import ActiveCondition, Alerts, AlertState, AudibleAlerts
from sprawl.base.reporting.client_harm import HarmKind
from sprawl.base.reporting.disk_filling import DiskFilling
from sprawl.base.reporting.metrics import Registry
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import finish_cooperatively
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.base.wire.dispatch import Handler
from sprawl.broker.monitoring.topic_queries import leader_counts
from sprawl.cluster.gossip.members import GossipMember, State
from sprawl.node.collectors.cluster import ClusterMetrics
from sprawl.node.collectors.disk_use import limited_logs
from sprawl.node.collectors.group_health import GroupHealth
from sprawl.node.collectors.groups import GroupLagMetrics, TransactionMetrics, measure_shares
from sprawl.node.collectors.load import NodeLoadMetrics
from sprawl.node.collectors.long_requests import measure_long_requests
from sprawl.node.collectors.partitions import (
    PartitionMetrics,
    measure_upkeep,
)
from sprawl.node.collectors.traffic import QuotaMetrics, Traffic
from sprawl.node.collectors.unread_records import UnreadRecords
from sprawl.storage.files.stray_copies import stray_directories
from sprawl_protocol.api import ApiKey

if TYPE_CHECKING:
    from sprawl.base.reporting.webhook import Webhook
    from sprawl.node.collectors.client_metrics_export import ClientMetricsExport
    from sprawl.node.collectors.otel import OtelExport
    from sprawl.node.collectors.tiers import TierMetrics
    from sprawl.node.listeners import Listeners
    from sprawl.node.services import Services


log = logging.getLogger(__name__)

POLL_SECONDS: Final = 10.0
_SECONDS_BETWEEN_JUDGEMENTS: Final = 1.0
_ON_DEMAND_SECONDS: Final = 3.0
"""Maximum wait for the diagnosis of an unmonitored group. `sprawl-admin` waits 5 s for the response."""
_MANY_LAGS: Final = 5000
"""Total partitions of all groups at which a poll takes about a quarter of a second."""
_LAGS_PER_GROUP: Final = 2
"""Cost of diagnosing one group, as an equivalent number of partitions."""


HoldingAlerts = Iterable[tuple[Alert, float]]
"""The alerts whose conditions hold now, each with the seconds after which it fires."""


class WatchRules(Protocol):
    def install(self, watch: Watch) -> None: ...

    def of_start(self, watch: Watch, node: int) -> HoldingAlerts: ...

    def of_node(self, node: int) -> HoldingAlerts: ...


class Watch:
    """Measures a node. The conditions in `sprawl.node.alerts` read its public attributes, `services` above all."""

    def __init__(
        self,
        registry: Registry,
        runtime: Runtime,
        rules: WatchRules,
        loop_use: Callable[[], LoopUse] = LoopUse,
        certificates: Callable[[], Mapping[str, float]] = dict,
        refused_certificates: Callable[[], Mapping[str, str]] = dict,
        gossip: Callable[[], Iterable[tuple[GossipMember, State]]] = tuple,
        earliest_expiring_cas: Callable[[], Mapping[str, str]] = dict,
    ) -> None:
        """Sets up the broker's monitoring.

        `certificates` returns the seconds until each listener's certificate expires, `refused_certificates` the reasons
        why new certificates were rejected, and `gossip` the gossip members.
        """
        self._registry = registry
        self._runtime = runtime
        self.loop_use = loop_use
        self.certificates = certificates
        self.refused_certificates = refused_certificates
        self.earliest_expiring_cas = earliest_expiring_cas
        self.filling = DiskFilling()
        self.stray_directories: list[str] = []
        """The set-aside directories, while the disk is full or nearly full."""
        self.alerts = Alerts()
        self.start_step = ""
        """Step for which the start of this node waits; empty once clients are served."""
        self.harm: Mapping[HarmKind, Sequence[ActiveCondition]] = dict.fromkeys(HarmKind, ())
        self._rules = rules
        self._audible = AudibleAlerts()
        self._webhook: Webhook | None = None
        self.client_metrics_export: ClientMetricsExport | None = None
        self._gossip = gossip
        self._installed = False
        self._rests = False
        self._judged_at = 0.0
        """Monotonic time at which the latest completed diagnosis of the groups began."""
        self._judging = asyncio.Lock()
        self._next_judgement = asyncio.Event()
        """Is set at the end of the next poll of groups that starts."""
        self._tasks: list[asyncio.Task[None]] = []
        self._starting: asyncio.Task[None] | None = None
        registry.gauge(
            "sprawl_starting",
            "1 while the broker is starting and does not serve clients yet.",
            lambda: int(self._starting is not None),
        )

    def installed(self, services: Services, routes: dict[ApiKey, Handler], listeners: Listeners) -> None:
        """Registers the metrics of the services. Call it before clients are served."""
        registry, clock = self._registry, self._runtime.clock
        self.services, self._installed = services, True
        services.disks.days_until_full = self.filling.days_left
        self.traffic = Traffic(
            registry,
            services.image,
            lambda: services.records.partitions,
            clock.monotonic,
            by_topic=services.records.traffic,
            record_writer=lambda topic, writer: services.monitoring.history.writers.observe(
                topic, writer, clock.wall_ms()
            ),
        )
        self.traffic.count(routes)
        self.load = NodeLoadMetrics(
            registry,
            services.producer_traffic,
            self.traffic,
            self.loop_use,
            clock.monotonic,
            flow=listeners.flow,
            waits=listeners.waits,
            latency_ms=lambda: services.settings.broker(services.image()).sprawl_capacity_latency_ms,
            is_diskless=services.config.diskless_storage_system_enable,
            partitions=services.records.partitions,
            disk_pressure=services.logs.volume.pressure,
        )
        services.monitoring.history.load = self.load.latest
        registry.counter(
            "sprawl_produce_forwarded_batches_total",
            "Batches that the broker forwarded to a new leader after a planned move, because their producers cannot "
            "retry safely.",
            lambda: 0 if services.records.former_leader is None else services.records.former_leader.forwarded_batches,
        )
        self.partitions = PartitionMetrics(
            registry,
            lambda: services.records.partitions,
            lambda: services.records.partitions.unopenable,
            services.image,
        )
        self.cluster = ClusterMetrics(registry, services.quorum, clock.wall_ms)
        self._unread = UnreadRecords(services.image, services.metadata.calls)
        self.lag = GroupLagMetrics(registry, services.groups.consumer_lag, self._unread, clock.wall_ms)
        self.health = GroupHealth(
            registry,
            services.groups.service.coordinator,
            services.image,
            clock,
            services.metadata.events,
            calls=services.metadata.calls,
            counters=services.metadata.client_counters,
            age_of=self.lag.age_of,
            max_delay_ms=services.config.sprawl_group_max_delay_ms,
        )
        services.diagnosis.member_changes = self.health.member_changes
        services.diagnosis.diagnose_on_demand = self._diagnose_on_demand
        self.transactions = TransactionMetrics(
            registry,
            services.transactions.service.coordinator,
            lambda: services.records.partitions,
            clock,
            lambda: services.settings.broker(services.image()).transaction_max_timeout_ms,
        )
        self.tiers: TierMetrics | None = None
        if services.tiers.service is not None:
            from sprawl.node.collectors.tiers import TierMetrics, measure_second_region

            self.tiers = TierMetrics(registry, services.tiers.service, lambda: services.records.partitions)
            if services.tiers.service.second_region is not None:
                measure_second_region(registry, services.tiers.service.second_region)
        measure_upkeep(registry, services.records.cleaner, services.records.scrubber)
        measure_long_requests(registry, services.long_requests)
        measure_shares(registry, services.shares.partitions, services.shares.dead_letters)
        self.quotas = QuotaMetrics(registry, services.quotas.client_quotas, clock.monotonic)
        for feature in services.optional.values():
            feature.register_metrics(registry)
        self._register_node_metrics(services, listeners)
        self._rules.install(self)

    def watch_start(self, step: Callable[[], str], webhook: Webhook | None = None) -> None:
        """Fires an alert if startup stalls. Call it before startup. `step` returns the current startup step."""
        self._webhook = webhook
        if webhook is not None:
            self._tasks.append(restarting(webhook.run, "alert webhook"))
        self._starting = restarting(partial(self._check_start, step), "startup monitor")

    async def _check_start(self, step: Callable[[], str]) -> None:
        while True:
            await sleep(POLL_SECONDS)
            self.start_step = step()
            self._report(self._evaluate(partial(self._rules.of_start, self)))

    def start(self, otel: OtelExport | None = None) -> None:
        """Starts the tasks, but none before `installed`. Call it once clients are served."""
        if self._starting is not None:
            self._starting.cancel()
            self._starting = None
            self.start_step = ""
            self._report(self._evaluate(partial(self._rules.of_start, self)))
        if self._installed:
            self._tasks.append(restarting(self._run, "watch"))
            self._tasks.append(restarting(self._judge_on_demand, "verdicts on demand"))
            for feature in self.services.optional.values():
                self._tasks += [restarting(work, name) for name, work in feature.monitoring_tasks().items()]
            self._tasks.append(restarting(self.services.monitoring.traffic_sums.run, "past traffic"))
            if otel is not None:
                self._tasks.append(restarting(otel.run, "metrics by OpenTelemetry"))
            if self.client_metrics_export is not None:
                self._tasks.append(restarting(self.client_metrics_export.run, "clients' metrics by OpenTelemetry"))

    async def stop(self) -> None:
        await cancel_all([*self._tasks, self._starting])

    async def measure(self) -> None:
        """Takes all measurements once, evaluates the alerts and reports their changes."""
        brokers = len(self.services.image().brokers)
        self.services.monitoring.history.load = await finish_cooperatively(self.load.measuring(brokers))
        self.services.used_capacity.fullness = self.load.cpu_load
        await finish_cooperatively(self.traffic.updating())
        self.traffic.forget_deleted(self.services.image())
        self.services.monitoring.history.record_traffic(
            self._runtime.clock.wall_ms(),
            {name: (each.bytes_in, each.bytes_out, each.records_in) for name, each in self.traffic.topics.items()},
        )
        counts = await leader_counts(self.services.records.partitions)
        self.services.monitoring.history.leader_rates.record(self._runtime.clock.monotonic(), counts)
        await self._measure_groups()
        await self.transactions.measure()
        await self.quotas.measure()
        self.ailments = await finish_cooperatively(self.partitions.counting_ailments())
        clock = self._runtime.clock
        self.harm = self.services.listeners.harm.poll(clock.monotonic(), clock.wall_ms() / 1000)
        if self.filling.is_due(clock.monotonic()):
            logs = await limited_logs(self.services.logs.logs, clock.wall_ms())
            self.filling.observe(clock.monotonic(), self.free_bytes(), logs)
        self.stray_directories = await self._list_strays_on_full_disk()
        changes = self._evaluate(self._rules.of_node)
        self.services.diagnosis.alerts = self.alerts.firing
        self._report(changes)
        for change in changes:
            self._record(change)

    async def _list_strays_on_full_disk(self) -> list[str]:
        logs, files = self.services.logs, self._runtime.files
        try:
            if logs.full or logs.is_low_on_space():
                return await self._runtime.in_thread(lambda: stray_directories(files, files.absolute(logs.directory)))
        except OSError as error:
            log.warning("monitoring: cannot list the set-aside directories in %s: %s", logs.directory, error)
        return []

    def _evaluate(self, holding: Callable[[int], HoldingAlerts]) -> list[AlertState]:
        node = self.services.identity.node_id if self._installed else -1
        return self.alerts.evaluate(self._runtime.clock.monotonic(), holding(node))

    async def _measure_groups(self) -> None:
        """Measures the groups. A large broker skips every second poll, so that this takes less than 5% of its core."""
        is_large = self.lag.count + _LAGS_PER_GROUP * len(self.lag.members) > _MANY_LAGS
        self._rests = is_large and not self._rests
        if not self._rests:
            await self._judge_groups()

    async def _judge_groups(self) -> None:
        async with self._judging:
            judged = self._next_judgement
            self._next_judgement = asyncio.Event()
            began_at = self._runtime.clock.monotonic()
            lags = await self.lag.measure()
            await self.health.judge([group for group, _ in self.lag.members], lags, self.lag.unknown, self.lag.resting)
        self._unread.wanted_keys = self.health.wanted_keys
        self.services.diagnosis.verdicts = self.health.verdicts
        self.services.monitoring.history.observe_lags(
            self._runtime.clock.wall_ms(),
            ((lag.group, lag.topic, lag.partition, lag.records, lag.seconds) for lag in lags),
            {group: len(partitions) for group, partitions in self.lag.unknown.items()},
            self.lag.resting,
        )
        self._judged_at = began_at
        judged.set()

    async def _diagnose_on_demand(self, group_id: str) -> None:
        """Waits for a poll that includes the group, unless the latest poll did, and no offsets were reset since."""
        groups = self.services.groups
        is_omitted = groups.consumer_lag.monitored.request(group_id, self._runtime.clock.agreed_ms())
        if is_omitted or groups.service.coordinator.activity.reset_at >= self._judged_at:
            groups.pauses.changed.set()
            await wait_for_event(self._next_judgement, _ON_DEMAND_SECONDS)

    async def _judge_on_demand(self) -> None:
        """Diagnoses groups between two polls, after a pause or a resume, or for `_diagnose_on_demand`."""
        changed = self.services.groups.pauses.changed
        while True:
            await changed.wait()
            changed.clear()
            await self._judge_groups()
            await sleep(_SECONDS_BETWEEN_JUDGEMENTS)

    def _report(self, changes: Sequence[AlertState]) -> None:
        """Writes the changes to the log, and sends them to the webhook."""
        now = self._runtime.clock.monotonic()
        for change in changes:
            level, state = (logging.WARNING, "firing") if change.firing else (logging.INFO, "resolved")
            log.log(level, "alert %s %s: %s", change.alert.kind, state, change.text(now))
        if self._webhook is not None:
            audible = self._audible.changes(self.alerts.firing, self._is_silenced)
            self._webhook.notify(audible, now, self._runtime.clock.wall_ms())

    def _is_silenced(self, alert: Alert) -> bool:
        if not self._installed:
            return False
        entries = self.services.settings.broker(self.services.image()).sprawl_alerts_silenced
        silences = map(AlertSilence.parse, entries)
        return silenced_until(silences, alert.kind, alert.subject, self._runtime.clock.wall_ms()) is not None

    def _record(self, change: AlertState) -> None:
        """Adds the alert to the events of the cluster."""
        alert = change.alert
        subject = f"node {self.services.identity.node_id}" if alert.is_about(THIS_NODE) else alert.subject
        kind, severity = "alert" if change.firing else "alert-over", str(alert.level)
        now, events = self._runtime.clock.monotonic(), self.services.metadata.events
        duration = {} if change.firing else {"seconds": round(now - change.since)}
        events.record(kind, subject, change.text(now), alert=alert.kind, severity=severity, **duration)

    async def _run(self) -> None:
        while True:
            began = self._runtime.clock.monotonic()
            try:
                await self.measure()
            except Exception:
                log.exception("monitoring: measurement failed, retrying in %.0f s", POLL_SECONDS)
            # An overloaded node measures slowly, and its alert must not come later for that.
            await self._until_next_poll(max(began + POLL_SECONDS - self._runtime.clock.monotonic(), POLL_SECONDS / 2))

    async def _until_next_poll(self, seconds: float) -> None:
        """Waits for the given time, or until the disk is full, because that alert must not be delayed."""
        logs = self.services.logs
        if logs.full:
            await sleep(seconds)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await logs.until_full()

    def _register_node_metrics(self, services: Services, listeners: Listeners) -> None:
        registry = self._registry
        name = "kafka_server_socket_server_metrics_connection_count"
        registry.gauges_by("listener", name, "Open connections.", listeners.connections)
        registry.gauge(
            "sprawl_connections_waiting",
            "Connections waiting to be accepted because the connection limit is reached.",
            lambda: listeners.admission.waiting,
        )
        registry.table(
            "sprawl_alerts_firing",
            "Alerts of this broker that are firing.",
            ("alertname", "severity"),
            lambda: Counts((state.alert.kind, str(state.alert.level)) for state in self.alerts.firing).items(),
        )
        registry.gauges_by(
            "harm",
            "sprawl_harmful_clients",
            "Clients whose records are rejected, that keep creating producers or connections, or whose certificates "
            "expire soon.",
            lambda: {str(kind): len(clients) for kind, clients in self.harm.items()},
        )
        registry.gauges_by("state", "sprawl_gossip_members", "Cluster members as seen by gossip.", self._members)
        registry.gauge(
            "sprawl_events_waiting", "Events not yet written to the event topic.", lambda: services.metadata.events.due
        )
        registry.counter(
            "sprawl_events_dropped_total",
            "Events dropped before they were written.",
            lambda: services.metadata.events.dropped,
        )
        registry.counter(
            "sprawl_forwards_total",
            "Requests forwarded to this broker by others.",
            lambda: self.traffic.requests[ApiKey.ENVELOPE].total,
        )
        registry.gauge(
            "sprawl_store_bytes",
            "Bytes of records on this broker's disk.",
            lambda: sum(partition.log.size_bytes for partition in services.records.partitions),
        )
        expiry = "Seconds until a listener's certificate, or a CA that it depends on, expires."
        registry.gauges_by("listener", "sprawl_certificate_expiry_seconds", expiry, self.certificates)
        registry.table(
            "sprawl_certificate_refused",
            "1 for each listener that still uses its old certificate because the new one is invalid.",
            ("listener",),
            lambda: [((name,), 1) for name in self.refused_certificates()],
        )
        registry.gauge("sprawl_store_memory_bytes", "Bytes of records in memory.", lambda: services.logs.budget.used)
        registry.gauge("sprawl_disk_free_bytes", "Free bytes on the disk of the data directory.", self.free_bytes)
        registry.gauge(
            "sprawl_disk_full_in_seconds",
            "Predicted time until the disk is full, based on recent growth and retention. Absent if the disk is not "
            "filling up.",
            self.filling.seconds_left,
        )
        registry.gauge("sprawl_disk_total_bytes", "Size of the disk of the data directory.", self.total_bytes)
        registry.gauge(
            "sprawl_disk_sync_seconds",
            "Mean latency of recent fsyncs, or the age of an fsync that is stuck.",
            lambda: None if (sync_ms := services.disks.sync_ms) is None else sync_ms / 1000,
        )
        registry.table(
            "sprawl_disk_slow",
            "1 for each broker whose disk is far slower than the others. (On the controller.)",
            ("broker",),
            lambda: [((str(disk.node),), 1) for disk in services.disks.slow_disks()],
        )
        registry.table(
            "sprawl_broker_cut_off",
            "1 for each broker that lost its leaderships because of a network partition. (On the controller.)",
            ("broker",),
            lambda: [((str(broker),), 1) for broker in sorted(services.network.cuts.cut_off)],
        )
        registry.table(
            "sprawl_network_link_impaired",
            "1 for each impaired network link between two running brokers. (On the controller.)",
            ("source", "target", "state"),
            lambda: [
                ((str(link.source), str(link.target), link.state.value), 1)
                for link in (services.link_health.health().links if services.quorum.leading else ())
            ],
        )
        registry.gauge(
            "sprawl_dns_slow_lookup_seconds",
            "Duration of the slowest recent DNS lookup that took a second or more, or failed. Absent if there is none.",
            lambda: None if (lookup := self._runtime.network.resolver.slowest_lookup()) is None else lookup.seconds,
        )
        registry.gauge(
            "sprawl_clock_in_doubt",
            "1 while this broker's clock disagrees with those of the other brokers.",
            lambda: int(self._runtime.clock.in_doubt),
        )
        registry.gauge(
            "sprawl_clock_ahead_seconds",
            "Offset of this broker's clock from that of the majority of brokers.",
            lambda: None if (ahead := self._runtime.clock.ahead_ms) is None else ahead / 1000,
        )
        registry.gauge(
            "sprawl_disk_full", "1 while writes are rejected because the disk is full.", lambda: int(services.logs.full)
        )

    def _members(self) -> dict[str, int]:
        counts = Counts(state for _, state in self._gossip())
        return {state.name.lower(): counts[state] for state in State}

    def free_bytes(self) -> int | None:
        return self._disk(self._runtime.files.free_bytes)

    def total_bytes(self) -> int | None:
        return self._disk(self._runtime.files.total_bytes)

    def _disk(self, measure: Callable[[str], int]) -> int | None:
        try:
            return measure(self.services.logs.directory)
        except OSError:
            return None
