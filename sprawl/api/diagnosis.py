"""Tells over HTTP what is wrong: the checks of `sprawl-admin cluster doctor`, incidents and alerts.

An incident joins the findings of one cause. All checks have the permissions of the caller.
"""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import partial
from typing import Any, Final

from sprawl.api.asking import ClusterClient, RecentFacts
from sprawl.api.declarations import ApiCall, Caller, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem
from sprawl.api.records import RecordRoutes
from sprawl.api.shapes import array, integer, nullable, number, obj, text
from sprawl.config.definitions import text_of
from sprawl.handlers.local_queries import ALERTS
from sprawl.operations.alerts import alert_history, list_alerts, merged, silence_alert
from sprawl.operations.doctor import CHECKS, NOT_QUICK, Facts, Finding, Level, diagnose
from sprawl.operations.doctor_facts import BEARING, facts_of
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.incidents import Incident, incidents_of
from sprawl.operations.layout import Placed
from sprawl.quorum.image import FORMER_REPLICAS
from sprawl.quorum.survivors import former_replicas_of
from sprawl.reporting.alerts import Severity
from sprawl.runtime.turns import in_turns
from sprawl.security.access import CLUSTER, Operation, topic

FINDING = obj(
    {
        "check": text(enum=list(CHECKS)),
        "level": text(
            "`critical`: clients are affected, or will be by the next failure. `unknown`: the check was not possible.",
            enum=[str(level) for level in Level],
        ),
        "subject": text("The affected brokers, partitions, topics or groups."),
        "message": text(),
        "remedy": nullable("string", "The next step; null if there is nothing to do."),
        "docs": nullable("string", "Page with an explanation, relative to the repository."),
        "command": nullable("string", "Command of the next step, ready to run; null if the step has none."),
    }
)

CHECKS_QUERY: Final = Parameter(
    "checks",
    text(pattern="^(all|quick)$"),
    f"`quick` leaves out {', '.join(NOT_QUICK)}, which together take a second on a cluster of 10,000 partitions.",
    "all",
)


_EVENTS: Final = 500
INCIDENT = obj(
    {
        **FINDING["properties"],
        "title": text("The subject as people call it, such as `broker 3`."),
        "effects": array(text(), "What else is wrong because of it."),
        "since": nullable("integer", "Milliseconds since 1970; null: not known."),
    }
)


class DiagnosisRoutes(HttpRoutes):
    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(cluster)
        self._facts = RecentFacts[Facts](cluster.runtime.clock.monotonic)
        self._quick = RecentFacts[Facts](cluster.runtime.clock.monotonic)

    @route(
        "GET",
        "/v1/doctor",
        array(FINDING),
        query=(
            Parameter(
                "max_lag",
                integer(minimum=0),
                "Records. Warn about each group with more lag, whatever its verdict.",
                None,
            ),
            CHECKS_QUERY,
        ),
    )
    async def examine_cluster(self, call: ApiCall) -> list[dict[str, Any]]:
        """Problems of the cluster, the worst first; at least one finding for each check that applies."""
        return [asdict(finding) for finding in await self.findings(call)]

    async def findings(self, call: ApiCall) -> list[Finding]:
        """Raises `Problem`."""
        caller = call.caller
        if not self._cluster.authorizer.authorize(caller, Operation.DESCRIBE, CLUSTER):
            raise Problem(403, f"{caller.principal} may not describe the cluster", "CLUSTER_AUTHORIZATION_FAILED")
        is_quick = call.query["checks"] == "quick"

        async def collect() -> Facts:
            placed, settings = await self._placed(caller), await self._settings(caller)
            return await facts_of(self._cluster.of(caller), placed, settings=settings, quick=is_quick)

        facts = await (self._quick if is_quick else self._facts).of(caller, collect)
        judge = partial(diagnose, facts, most_lag=call.query["max_lag"])  # takes 10 ms for 10,000 partitions
        return await self._cluster.runtime.in_thread(judge)

    async def _placed(self, caller: Caller) -> list[Placed]:
        """Returns what `layout` would ask for. The image has it already."""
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
            )
            async for of, partition in in_turns((of, each) for of in topics for each in of.partitions)
        ]

    async def _settings(self, caller: Caller) -> dict[str, dict[str, str]]:
        """Returns what `topic_settings` would ask for, without a question about each topic."""
        services, settings = self._cluster.services, {}
        image, may = services.image(), services.metadata.authorizer.authorize
        async for health in in_turns(await self._cluster.visible.all(caller)):
            name = health.topic.name
            if may(caller, Operation.DESCRIBE_CONFIGS, topic(name), quiet=True):
                config = services.settings.topic(image, name)
                settings[name] = {key: text_of(config.value_of(key)) or "" for key in BEARING}
                if count := former_replicas_of(image, health.topic.id):
                    settings[name][FORMER_REPLICAS] = str(count)
        return settings

    @route("GET", "/v1/incidents", array(INCIDENT), query=(CHECKS_QUERY,))
    async def list_incidents(self, call: ApiCall) -> list[dict[str, Any]]:
        """Problems of the cluster, the worst first. Problems with one cause are one incident."""
        findings = await self.findings(replace(call, query={**call.query, "max_lag": None}))
        try:
            events = await RecordRoutes(self._cluster).list_events(replace(call, query={"limit": _EVENTS}))
        except ClusterRefusedError:
            events = []  # only the time is missing: the caller may not read events, or their leader is away
        return [incident_json(incident) for incident in incidents_of(findings, events)]


def incident_json(incident: Incident) -> dict[str, Any]:
    cause = {**asdict(incident.cause), "title": incident.cause.title}
    return {**cause, "effects": list(incident.effects), "since": incident.since_ms}


ALERT = obj(
    {
        "node": integer("Node on which the alert fires."),
        "name": text(),
        "severity": text(enum=[str(severity) for severity in Severity]),
        "subject": text("Subject of the alert: `node`, `cluster`, or a group and a topic."),
        "for_seconds": number("Time for which the condition has held."),
        "value": number(),
        "text": text("Cause and remedy."),
        "command": nullable("string", "Command of the next step, ready to run; null if the step has none."),
        "docs": text("Page with an explanation, relative to the repository."),
        "silenced_until": nullable("integer", "Milliseconds since 1970; null: not silenced."),
    }
)
SILENCE = obj(
    {
        "name": text("Name of the alert.", minLength=1),
        "minutes": integer("Duration of the silence. 0 ends it.", minimum=0, maximum=60 * 24 * 366),
    },
    {"subject": text("Only alerts about this subject. Default: all subjects.")},
)
PAST_ALERT = obj(
    {
        "time": text("Time in UTC.", format="date-time"),
        "node": integer("Node on which the alert fired."),
        "state": text(enum=["firing", "resolved"]),
        "name": text(),
        "severity": text(enum=[str(severity) for severity in Severity]),
        "subject": text(),
        "text": text("Cause and remedy; of a resolved alert, its duration."),
    }
)


class AlertRoutes(HttpRoutes):
    @route(
        "GET",
        "/v1/alerts",
        array(ALERT),
        query=(
            Parameter(
                "of",
                text(pattern="^(node|cluster)$"),
                "`node`: alerts of the node that answers. `cluster`: of all active nodes that answer.",
                "node",
            ),
        ),
    )
    async def list_alerts(self, call: ApiCall) -> list[dict[str, Any]]:
        """Firing alerts, critical ones first, then the oldest."""
        cluster = self._cluster.of(call.caller)
        if call.query["of"] == "cluster":
            alerts = await list_alerts(cluster)
            call.silent.update(cluster.missed)
            return alerts
        return merged([await self._cluster.this_node(call.caller, ALERTS)], self._cluster.silences(), cluster.now_ms())

    @route(
        "POST",
        "/v1/alerts/silence",
        obj({"silenced_until": nullable("integer", "Milliseconds since 1970; null: the silence has ended.")}),
        body=SILENCE,
        problems=(404,),
    )
    async def silence_alert(self, call: ApiCall) -> dict[str, Any]:
        """Do not send an alert to the webhook for some time."""
        name, subject, minutes = call.body["name"], call.body.get("subject", ""), call.body["minutes"]
        return {"silenced_until": await silence_alert(self._cluster.of(call.caller), name, subject, minutes)}

    @route(
        "GET",
        "/v1/alerts/history",
        array(PAST_ALERT),
        query=(Parameter("limit", integer(minimum=1, maximum=1000), "Number of changes.", 100),),
    )
    async def list_past_alerts(self, call: ApiCall) -> list[dict[str, Any]]:
        """Latest starts and ends of alerts on all nodes, newest last."""
        return await alert_history(self._cluster.of(call.caller), call.query["limit"])
