"""HTTP routes for the checks of `sprawl-admin cluster doctor`, incidents, alerts and events.

An incident groups the issues that share a cause. All checks run with the caller's permissions.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated, Final, Literal

from sprawl.base.config.definitions import text_of
from sprawl.base.config.topics import MIN_IN_SYNC
from sprawl.base.contract.alerts import ALERTS, Alert, ListedSilence, PastAlert, SilenceEnd, SilenceOrder
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.diagnosis import Finding, Incident
from sprawl.base.contract.events import ClusterEvent
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.replica_status import ReplicaReport
from sprawl.base.contract.traffic_drops import TrafficDrop
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Operation, topic
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.cluster.controller.wanted_replicas import fewest_replicas, former_replicas_of
from sprawl.cluster.metadata.image import EVENTS_TOPIC, FORMER_REPLICAS
from sprawl.operations.cluster.alerts import active_silences, alert_history, merged, silence_alert
from sprawl.operations.cluster.events import EventRecord, read_events
from sprawl.operations.doctor.checks import NOT_QUICK, diagnose
from sprawl.operations.doctor.examination import BEARING, facts_of
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.http.asking import ClusterClient, RecentFacts
from sprawl.operations.http.declarations import (
    ApiCall,
    Caller,
    EncodedAnswer,
    HttpRoutes,
    LongRunning,
    json_text,
    route,
)
from sprawl.operations.http.problems import Problem
from sprawl.operations.layout import Placed

_Checks = Annotated[
    Literal["all", "quick"],
    f"`quick` skips {', '.join(NOT_QUICK)}, which together take a second on a cluster with 10,000 partitions.",
]
_MaxLag = Annotated[
    int | None, "Warn about each group whose lag exceeds this number of records, regardless of its diagnosis.", Spec(0)
]
_Scope = Annotated[
    Literal["node", "cluster"],
    "`node`: alerts of the responding broker. `cluster`: alerts of all active brokers that respond.",
]
_EVENTS: Final = 500


class DiagnosisRoutes(HttpRoutes):
    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(cluster)
        self._facts = RecentFacts[Facts](cluster.runtime.clock.monotonic)
        self._quick = RecentFacts[Facts](cluster.runtime.clock.monotonic)

    @route("GET", "/v1/doctor", long=LongRunning(WorkKind.REPORT))
    async def examine_cluster(self, call: ApiCall, max_lag: _MaxLag = None, checks: _Checks = "all") -> list[Finding]:
        """Problems of the cluster, the worst first; at least one finding for each check that applies."""
        caller = call.caller
        if not self._cluster.authorizer.authorize(caller, Operation.DESCRIBE, CLUSTER):
            raise Problem(
                403, f"{caller.principal} is not authorized to describe the cluster", "CLUSTER_AUTHORIZATION_FAILED"
            )
        is_quick = checks == "quick"

        async def collect() -> Facts:
            placed, settings = await self._placed(caller), await self._settings(caller)
            return await facts_of(self._cluster.of(caller), placed, settings=settings, quick=is_quick)

        facts = await (self._quick if is_quick else self._facts).of(caller, collect)
        judge = partial(diagnose, facts, max_lag=max_lag)  # takes 10 ms for 10,000 partitions
        return await self._cluster.budget.in_thread(caller, judge)

    async def _placed(self, caller: Caller) -> list[Placed]:
        """Returns the same as `layout`, but reads it from the metadata image."""
        topics = (health.topic for health in await self._cluster.visible.all(caller))
        return [
            Placed(
                of.name,
                of.id,
                partition.index,
                partition.leader,
                partition.leader_epoch,
                partition.replicas,
                partition.isr,
                of.is_own,
                unusable=(*partition.lost, *partition.offline),
                last_known_elr=partition.last_known_elr,
                eligible=partition.eligible_leader_replicas,
            )
            async for of, partition in cooperatively((of, partition) for of in topics for partition in of.partitions)
        ]

    async def _settings(self, caller: Caller) -> dict[str, dict[str, str]]:
        """Returns the same as `topic_settings`, but without a request for each topic."""
        services, settings = self._cluster.services, {}
        image, may = services.image(), services.metadata.authorizer.authorize
        async for health in cooperatively(await self._cluster.visible.all(caller)):
            name = health.topic.name
            if may(caller, Operation.DESCRIBE_CONFIGS, topic(name), quiet=True):
                config = services.settings.topic(image, name)
                settings[name] = {key: text_of(config.value_of(key)) or "" for key in BEARING}
                settings[name][MIN_IN_SYNC] = str(config.min_insync_replicas_for(fewest_replicas(health.topic)))
                if count := former_replicas_of(image, health.topic.id):
                    settings[name][FORMER_REPLICAS] = str(count)
        return settings

    @route("GET", "/v1/incidents", long=LongRunning(WorkKind.REPORT))
    async def list_incidents(self, call: ApiCall, checks: _Checks = "all") -> list[Incident]:
        """Problems of the cluster, the worst first. Problems with one cause are one incident."""
        findings = await self.examine_cluster(call, checks=checks)
        try:
            records = await self._events(call.caller, _EVENTS)
        except ClusterRefusedError:
            records = []  # only the time is missing: the caller may not read events, or their leader is offline
        return incidents_of(findings, (record.event for record in records))

    @route("GET", "/v1/replica-reports")
    async def list_replica_reports(self, call: ApiCall) -> list[ReplicaReport]:
        """Offsets and repair state of damaged replicas, and of the replicas of offline partitions, by broker."""
        return await self._cluster.of(call.caller).replica_reports()

    @route("GET", "/v1/traffic-drops")
    async def list_traffic_drops(self, call: ApiCall) -> list[TrafficDrop]:
        """Topics that get far fewer records than usual."""
        cluster = self._cluster.of(call.caller)
        drops = await cluster.traffic_drops()
        call.silent.update(cluster.missed)
        return drops

    @route("GET", "/v1/events")
    async def list_events(
        self, call: ApiCall, limit: Annotated[int, "Number of events.", Spec(1, 1000)] = 100
    ) -> EncodedAnswer[list[Annotated[ClusterEvent, Spec(is_open=True)]]]:
        """Automatic actions of the cluster with their reasons, latest last."""
        records = await self._events(call.caller, limit)
        return EncodedAnswer(f"{json_text([record.whole for record in records])}\n".encode())

    async def _events(self, caller: Caller, limit: int) -> list[EventRecord]:
        if EVENTS_TOPIC not in self._cluster.services.image().topics:
            return []
        return [record async for record in read_events(self._cluster.of(caller), last=limit, follow=False, kinds=())]


class AlertRoutes(HttpRoutes):
    @route("GET", "/v1/alerts")
    async def list_alerts(self, call: ApiCall, of: _Scope = "node") -> list[Alert]:
        """Firing alerts, critical ones first, then the oldest."""
        cluster = self._cluster.of(call.caller)
        if of == "cluster":
            alerts = await cluster.alerts()
            call.silent.update(cluster.missed)
            return alerts
        node = self._cluster.services.identity.node_id
        alerts = await self._cluster.calls.ask_node(node, ALERTS, NoQuery(), call.caller)
        return merged(alerts, self._cluster.silences(), cluster.now_ms())

    @route("GET", "/v1/alerts/silences")
    async def list_silences(self, call: ApiCall) -> list[ListedSilence]:
        """Silences that have not ended, also those of alerts that do not fire now."""
        silences = await active_silences(self._cluster.of(call.caller))
        return [ListedSilence(silence.name, silence.subject, silence.until_ms) for silence in silences]

    @route("POST", "/v1/alerts/silence", problems=(404,))
    async def silence_alert(self, call: ApiCall, body: SilenceOrder) -> SilenceEnd:
        """Do not send an alert to the webhook for some time."""
        return SilenceEnd(await silence_alert(self._cluster.of(call.caller), body.name, body.subject, body.minutes))

    @route("GET", "/v1/alerts/history")
    async def list_past_alerts(
        self, call: ApiCall, limit: Annotated[int, "Number of changes.", Spec(1, 1000)] = 100
    ) -> list[PastAlert]:
        """Alerts that recently fired or resolved on any broker, newest last."""
        return await alert_history(self._cluster.of(call.caller), limit)
