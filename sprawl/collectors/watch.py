"""Assembles the monitoring of one node: metrics, alerts, and a task that evaluates them every few seconds.

`installed` registers the metrics and wraps the request handlers with counters. `start` and `stop` control the task.
Before them, `watch_start` raises an alert if the node does not finish its start. A failure here costs measurements, but
never stops the node.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import Counter as Counts
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

from sprawl.collectors.cluster import ClusterMetrics
from sprawl.collectors.forecast import ExpectedLoadMetrics, measure_balance, measure_forecast
from sprawl.collectors.group_health import GroupHealth
from sprawl.collectors.groups import GroupLagMetrics, TransactionMetrics, measure_shares
from sprawl.collectors.load import NodeLoadMetrics
from sprawl.collectors.partitions import PartitionMetrics, measure_delays, measure_links, measure_tables, measure_upkeep
from sprawl.collectors.traffic import QuotaMetrics, Traffic
from sprawl.collectors.unread_records import UnreadRecords
from sprawl.config.http_settings import AlertSilence, silenced_until
from sprawl.gossip.members import GossipMember, State
from sprawl.reporting.alerts import NODE, Alert, AlertChange, Alerts, AudibleAlerts, ClusterSize, Readings
from sprawl.reporting.client_harm import HarmKind
from sprawl.reporting.conditions import DiskFilling, built_in
from sprawl.reporting.metrics import Registry
from sprawl.reporting.node_load import LoopUse
from sprawl.runtime import Runtime
from sprawl.runtime.tasks import cancel_all
from sprawl.runtime.turns import finish_in_turns
from sprawl.wire.dispatch import Handler
from sprawl_protocol.api import ApiKey

if TYPE_CHECKING:
    from sprawl.collectors.client_metrics_export import ClientMetricsExport
    from sprawl.collectors.otel import OtelExport
    from sprawl.collectors.tiers import TierMetrics
    from sprawl.node.listeners import Listeners
    from sprawl.node.services import Services
    from sprawl.reporting.webhook import Webhook


log = logging.getLogger("sprawl.monitoring.watch")  # the released name

LOOK_SECONDS: Final = 10.0
_MANY_LAGS: Final = 5000
"""Partitions of all groups. A look at so many takes about a quarter of a second."""


class Watch:
    def __init__(
        self,
        registry: Registry,
        runtime: Runtime,
        loop_use: Callable[[], LoopUse] = LoopUse,
        certificates: Callable[[], Mapping[str, float]] = dict,
        refused_certificates: Callable[[], Mapping[str, str]] = dict,
        gossip: Callable[[], Iterable[tuple[GossipMember, State]]] = tuple,
    ) -> None:
        """`certificates` returns the seconds until the certificate of each listener expires, `refused_certificates` the
        reasons why listeners keep theirs, `gossip` the members that gossip knows."""
        self._registry = registry
        self._runtime = runtime
        self._loop_use = loop_use
        self._certificates = certificates
        self._refused_certificates = refused_certificates
        self._filling = DiskFilling()
        self.alerts = Alerts(built_in(self._filling))
        self._audible = AudibleAlerts()
        self._webhook: Webhook | None = None
        self.client_metrics_export: ClientMetricsExport | None = None
        self._gossip = gossip
        self._installed = False
        self._rests = False
        self._tasks: list[asyncio.Task[None]] = []
        self._starting: asyncio.Task[None] | None = None
        registry.gauge("sprawl_starting", "1 until the node serves clients.", lambda: int(self._starting is not None))

    def installed(self, services: Services, routes: dict[ApiKey, Handler], listeners: Listeners) -> None:
        """Registers the metrics of the services. Call it before clients are served."""
        registry, clock = self._registry, self._runtime.clock
        self._services, self._installed = services, True
        services.disks.days_until_full = self._filling.days_left
        self.traffic = Traffic(
            registry,
            services.image,
            lambda: services.records.partitions,
            clock.monotonic,
            by_topic=services.records.traffic,
            note_writer=lambda topic, writer: services.monitoring.history.writers.note(topic, writer, clock.wall_ms()),
        )
        self.traffic.count(routes)
        self.load = NodeLoadMetrics(
            registry,
            services.producer_traffic,
            self.traffic,
            self._loop_use,
            clock.monotonic,
            turns=listeners.turns,
            latency_ms=lambda: services.settings.broker(services.image()).sprawl_capacity_latency_ms,
            is_diskless=services.config.diskless_storage_system_enable,
        )
        services.monitoring.history.load = self.load.latest
        self.partitions = PartitionMetrics(
            registry,
            lambda: services.records.partitions,
            lambda: services.records.partitions.unopenable,
            services.image,
        )
        self.cluster = ClusterMetrics(registry, services.quorum, clock.wall_ms)
        self._unread = UnreadRecords(services.image, services.monitoring.ask_node)
        self.lag = GroupLagMetrics(registry, services.groups.consumer_lag, self._unread, clock.wall_ms)
        self.health = GroupHealth(
            registry, services.groups.service.coordinator, services.image, clock, services.metadata.events
        )
        self.transactions = TransactionMetrics(
            registry,
            services.transactions.service.coordinator,
            lambda: services.records.partitions,
            clock,
            lambda: services.settings.broker(services.image()).transaction_max_timeout_ms,
        )
        self.tiers: TierMetrics | None = None
        if services.tiers.service is not None:
            from sprawl.collectors.tiers import TierMetrics, measure_second_region

            self.tiers = TierMetrics(registry, services.tiers.service, lambda: services.records.partitions)
            if services.tiers.service.second_region is not None:
                measure_second_region(registry, services.tiers.service.second_region)
        measure_upkeep(registry, services.records.cleaner, services.records.scrubber)
        measure_shares(registry, services.shares.partitions, services.shares.dead_letters)
        self.quotas = QuotaMetrics(registry, services.quotas.client_quotas, clock.monotonic)
        measure_balance(registry, services.balancer.service, services.balancer.scaling)
        measure_tables(registry, lambda: services.tables.service)
        measure_delays(registry, lambda: services.delays.service)
        registry.table(
            "sprawl_schema_refused_records_total",
            "Produced records that a topic has refused because they break its schema rules.",
            ("topic", "client_id"),
            lambda: list(services.validation.refusals.counts.items()),
            kind="counter",
        )
        measure_links(registry, lambda: services.mirrors.service)
        registry.table(
            "sprawl_link_findings",
            "Lasting findings of `link verify` for which an operator must act. The controller reports them.",
            ("link",),
            lambda: [((link,), len(findings)) for link, findings in self._link_findings().items()],
        )
        self.foreseen: ExpectedLoadMetrics | None = None
        if services.balancer.load_monitor is not None:
            measure_forecast(registry, services.balancer.load_monitor, services.image, clock.wall_ms)
            self.foreseen = ExpectedLoadMetrics(registry, services.balancer.load_monitor.outlook, services.image)
        self._register_node_metrics(services, listeners)

    def watch_start(self, step: Callable[[], str], webhook: Webhook | None = None) -> None:
        """Call it before the node starts, because a start may wait for other nodes without end. `step` returns what it
        waits for."""
        self._webhook = webhook
        if webhook is not None:
            self._tasks.append(asyncio.create_task(webhook.run(), name="alert webhook"))
        self._starting = asyncio.create_task(self._look_at_start(step), name="watch of the start")

    async def _look_at_start(self, step: Callable[[], str]) -> None:
        while True:
            await sleep(LOOK_SECONDS)
            self._report(self.alerts.evaluate(Readings(self._runtime.clock.monotonic(), start_step=step())))

    def start(self, otel: OtelExport | None = None) -> None:
        """Call it once clients are served. Starts the tasks, but none before `installed`."""
        if self._starting is not None:
            self._starting.cancel()
            self._starting = None
            self._report(self.alerts.evaluate(Readings(self._runtime.clock.monotonic())))
        if self._installed:
            self._tasks.append(asyncio.create_task(self._run(), name="watch"))
            if otel is not None:
                self._tasks.append(asyncio.create_task(otel.run(), name="metrics by OpenTelemetry"))
            if self.client_metrics_export is not None:
                exporting = self.client_metrics_export.run()
                self._tasks.append(asyncio.create_task(exporting, name="clients' metrics by OpenTelemetry"))

    async def stop(self) -> None:
        await cancel_all([*self._tasks, self._starting])

    async def measure(self) -> None:
        """Takes all measurements once, evaluates the alerts and reports their changes."""
        self._services.monitoring.history.load = self.load.measure()
        self._services.used_capacity.fullness = self.load.latest.full
        await finish_in_turns(self.traffic.updating())
        self.traffic.forget_deleted(self._services.image())
        self._services.monitoring.history.note_traffic(
            self._runtime.clock.wall_ms(),
            {name: (each.bytes_in, each.bytes_out, each.records_in) for name, each in self.traffic.topics.items()},
        )
        await self._measure_groups()
        await self.transactions.measure()
        await self.quotas.measure()
        changes = self.alerts.evaluate(await self._readings())
        self._services.monitoring.history.alerts = self.alerts.firing
        self._report(changes)
        for change in changes:
            self._record(change)

    async def _measure_groups(self) -> None:
        """Leaves out every second look on a large node, so that groups take less than a twentieth of its core."""
        self._rests = len(self.lag.lags) > _MANY_LAGS and not self._rests
        if self._rests:
            return
        lags = await self.lag.measure()
        await self.health.judge([group for group, _ in self.lag.members], lags, self.lag.unknown)
        self._unread.wanted_keys = self.health.wanted_keys
        self._services.monitoring.verdicts.latest = self.health.verdicts
        self._services.monitoring.history.note_lags(
            self._runtime.clock.wall_ms(),
            ((each.group, each.topic, each.partition, each.records, each.seconds) for each in lags),
            {group: len(partitions) for group, partitions in self.lag.unknown.items()},
        )

    def _report(self, changes: Sequence[AlertChange]) -> None:
        """Writes the changes to the log, and sends them to the webhook."""
        now = self._runtime.clock.monotonic()
        for change in changes:
            level, state = (logging.WARNING, "firing") if change.firing else (logging.INFO, "resolved")
            log.log(level, "alert %s %s: %s", change.alert.name, state, change.text(now))
        if self._webhook is not None:
            audible = self._audible.changes(self.alerts.firing, self._is_silenced)
            self._webhook.notify(audible, now, self._runtime.clock.wall_ms())

    def _is_silenced(self, alert: Alert) -> bool:
        if not self._installed:
            return False
        entries = self._services.settings.broker(self._services.image()).sprawl_alerts_silenced
        silences = map(AlertSilence.parse, entries)
        return silenced_until(silences, alert.name, alert.subject, self._runtime.clock.wall_ms()) is not None

    def _record(self, change: AlertChange) -> None:
        """Adds the alert to the events of the cluster."""
        alert = change.alert
        subject = f"node {self._services.identity.node_id}" if alert.subject == NODE else alert.subject
        kind, severity = "alert" if change.firing else "alert-over", str(alert.severity)
        now, events = self._runtime.clock.monotonic(), self._services.metadata.events
        duration = {} if change.firing else {"seconds": round(now - alert.since)}
        events.note(kind, subject, change.text(now), alert=alert.name, severity=severity, **duration)

    def _link_findings(self) -> dict[str, list[str]]:
        verifier = self._services.mirrors.verifier
        alerts = {} if verifier is None else verifier.alerts()
        return {link: [str(finding) for finding in findings] for link, findings in alerts.items()}

    async def _readings(self) -> Readings:
        ailments = await finish_in_turns(self.partitions.counting_ailments())
        scaling, tables = self._services.balancer.scaling, self._services.tables.service
        mirrors, tiering = self._services.mirrors.service, self._services.tiers.service
        region, diskless = (None, None) if tiering is None else (tiering.second_region, tiering.diskless)
        leaderless, lost = self.cluster.leaderless(), set(self.cluster.lost())
        clock = self._runtime.clock
        cuts = self._services.network.cuts
        return Readings(
            now=self._runtime.clock.monotonic(),
            under_replicated=ailments.under_replicated,
            under_min_isr=ailments.under_min_isr,
            leaderless=len(leaderless),
            homes_of_leaderless=tuple(
                sorted(lost.intersection(chain.from_iterable(each.replicas for each in leaderless)))
            ),
            lost_brokers=tuple(sorted(lost)),
            cut_off={broker: cuts.others(broker) for broker in sorted(cuts.cut_off)},
            too_few_replicas=self.cluster.too_few_replicas(),
            offline_replicas=ailments.offline,
            quorum_voters=len(self._services.quorum.voters),
            quorum_margin=self.cluster.margin(),
            without_controller=self._services.records.lifecycle.seconds_without_controller,
            free_bytes=self._disk(self._runtime.files.free_bytes),
            total_bytes=self._disk(self._runtime.files.total_bytes),
            clock_in_doubt=self._runtime.clock.in_doubt and not self._runtime.clock.jumped_likely,
            clock_alone=self._runtime.clock.memory is not None,
            clock_ahead_ms=self._runtime.clock.ahead_ms,
            disk_full=self._services.logs.full,
            slow_disks=self._services.disks.slow_disks(),
            sync_ms=None if self._services.disks.is_slow else self._services.disks.sync_ms,
            loop_lag=self._loop_use().longest_lag,
            load=self.load.latest,
            small_batches=self.load.small_batches,
            applications={
                **self.health.conditions(),
                **self._services.listeners.harm.look(clock.monotonic(), clock.wall_ms() / 1000),
            },
            late_transactions=self.transactions.late(),
            stuck_share_groups={
                f"group {group}, {topic}-{index}": str(stuck)
                for (group, topic, index), stuck in self._services.shares.partitions.stuck().items()
            },
            late_deliveries={} if (delays := self._services.delays.service) is None else delays.late(),
            lost_letters=self._services.shares.dead_letters.lost_recently(),
            partition_cores={} if self.foreseen is None else self.foreseen.hottest(),
            size=None
            if scaling.advice is None
            else ClusterSize(scaling.nodes, scaling.advice.nodes, scaling.advice.reason),
            tier_lag=None if self.tiers is None else self.tiers.lag_bytes(),
            backup=None if tiering is None else tiering.backup,
            second_region_lag=None if region is None else region.behind.bytes,
            journal_waits=0.0 if diskless is None else diskless.writer.waiting_seconds,
            certificates=self._certificates(),
            refused_certificates=self._refused_certificates(),
            connections_full=self._services.listeners.admission.full,
            throttled=self.quotas.throttled,
            table_lags={} if tables is None else tables.lags(),
            link_findings=self._link_findings(),
            link_lags={} if mirrors is None else mirrors.lags(),
            stopped_mirrors={} if mirrors is None else mirrors.stopped(),
            left_behind={} if mirrors is None else mirrors.left_behind(),
        )

    async def _run(self) -> None:
        while True:
            began = self._runtime.clock.monotonic()
            try:
                await self.measure()
            except Exception:
                log.exception("monitoring: measurement failed, retrying in %.0f s", LOOK_SECONDS)
            # An overloaded node measures slowly, and its alert must not come later for that.
            await self._until_next_look(max(began + LOOK_SECONDS - self._runtime.clock.monotonic(), LOOK_SECONDS / 2))

    async def _until_next_look(self, seconds: float) -> None:
        """Waits for so long, or until the disk is full, because that alert must not wait."""
        logs = self._services.logs
        if logs.full:
            await sleep(seconds)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await logs.until_full()

    def _register_node_metrics(self, services: Services, listeners: Listeners) -> None:
        registry, files = self._registry, self._runtime.files
        name = "kafka_server_socket_server_metrics_connection_count"
        registry.gauges_by("listener", name, "Open connections.", listeners.connections)
        registry.gauge(
            "sprawl_connections_waiting",
            "Clients that wait until others disconnect, because too many are connected.",
            lambda: listeners.admission.waiting,
        )
        registry.table(
            "sprawl_alerts_firing",
            "Alerts of this node that are firing.",
            ("alertname", "severity"),
            lambda: Counts((each.name, str(each.severity)) for each in self.alerts.firing).items(),
        )
        registry.gauges_by(
            "harm",
            "sprawl_harmful_clients",
            "Clients whose records are refused, that make new producers or connections all the time, or whose "
            "certificates expire.",
            lambda: {kind.name.lower(): sum(alert.name == kind for alert in self.alerts.firing) for kind in HarmKind},
        )
        registry.gauges_by("state", "sprawl_gossip_members", "Members known by gossip.", self._members)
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
            "Requests forwarded to this node by others.",
            lambda: self.traffic.requests[ApiKey.ENVELOPE].total,
        )
        registry.gauge(
            "sprawl_store_bytes",
            "Bytes of records on this node's disk.",
            lambda: sum(each.log.size_bytes for each in services.records.partitions),
        )
        expiry = "Seconds until the certificate of a listener expires."
        registry.gauges_by("listener", "sprawl_certificate_expiry_seconds", expiry, self._certificates)
        registry.table(
            "sprawl_certificate_refused",
            "1 for each listener that keeps its certificate, because it cannot use the new one in its file.",
            ("listener",),
            lambda: [((name,), 1) for name in self._refused_certificates()],
        )
        registry.gauge("sprawl_store_memory_bytes", "Bytes of records in memory.", lambda: services.logs.budget.used)
        free, total = partial(self._disk, files.free_bytes), partial(self._disk, files.total_bytes)
        registry.gauge("sprawl_disk_free_bytes", "Free bytes on the disk of the data directory.", free)
        registry.gauge("sprawl_disk_total_bytes", "Size of the disk of the data directory.", total)
        registry.gauge(
            "sprawl_disk_sync_seconds",
            "Mean time of a sync in the last seconds, or the age of a sync that does not end.",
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
            "1 for each broker that gives up its leaderships because of a cut of the network. (On the controller.)",
            ("broker",),
            lambda: [((str(broker),), 1) for broker in sorted(services.network.cuts.cut_off)],
        )
        registry.gauge(
            "sprawl_clock_in_doubt",
            "1 while the nodes do not agree on the time of this one.",
            lambda: int(self._runtime.clock.in_doubt),
        )
        registry.gauge(
            "sprawl_clock_ahead_seconds",
            "Difference of this node's clock to that of most nodes.",
            lambda: None if (ahead := self._runtime.clock.ahead_ms) is None else ahead / 1000,
        )
        registry.gauge(
            "sprawl_disk_full", "1 while writes are refused because the disk is full.", lambda: int(services.logs.full)
        )

    def _members(self) -> dict[str, int]:
        counts = Counts(state for _, state in self._gossip())
        return {state.name.lower(): counts[state] for state in State}

    def _disk(self, measure: Callable[[str], int]) -> int | None:
        try:
            return measure(self._services.logs.directory)
        except OSError:
            return None
