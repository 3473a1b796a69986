"""Collects the facts for the doctor, and records which of them are unavailable."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from sprawl.base.client.topic_client import Leader, fetch_of
from sprawl.base.contract.brokers import BrokerRow
from sprawl.base.contract.diagnosis import DoctorCheck, Finding, Level, Subject, SubjectType
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.replica_status import ReplicaReport, ReportOutcome
from sprawl.cluster.controller.unclean_choice import ReplicaSurvey
from sprawl.cluster.metadata.image import FORMER_REPLICAS, TIER_TOPIC
from sprawl.operations.access.acl_reasons import Settings, access_settings
from sprawl.operations.cluster.features import list_features
from sprawl.operations.cluster.loads import forwarded_traffic
from sprawl.operations.cluster.quorum import is_majority_offline, last_known_voters, quorum_state
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import topic_settings
from sprawl.operations.disks import disks_of
from sprawl.operations.doctor.checks import CHECKS, NOT_QUICK, diagnose, is_healthy
from sprawl.operations.doctor.facts import NO_CONTROLLER, Facts, VoterLag
from sprawl.operations.doctor.host_rules import blind_host_rules
from sprawl.operations.doctor.machines import judge_forwarding, judge_stop
from sprawl.operations.doctor.outages import DISKLESS, TIERED
from sprawl.operations.errors import DENIED, UNREACHABLE, ClusterRefusedError
from sprawl.operations.groups.group_lags import GroupLagSummary, group_lags
from sprawl.operations.groups.groups import DEAD, EMPTY
from sprawl.operations.layout import Placed, layout
from sprawl.operations.listings import list_brokers, secret_file, start_command
from sprawl.operations.machines import NoSuchPlaceError, machines_of, members_of
from sprawl_protocol.errors import ErrorCode

_AGAIN_SECONDS: Final = 1.0
BEARING: Final = ("min.insync.replicas", "unclean.leader.election.enable", DISKLESS, TIERED)
"""Settings of topics that the checks need."""
_NOWHERE: Final = 2**62
_AT_ONCE: Final = 100
"""A broker reads 100 partitions without waiting in 5 ms. Meanwhile it serves no other client."""


async def examine(
    cluster: ClusterQueries,
    max_lag: int | None,
    bad: Collection[Level],
    seconds: float,
    checks: Collection[str] = CHECKS,
) -> list[Finding]:
    """Returns the findings. For at most `seconds`, repeats the examination until none of these checks has a bad one.

    Raises `ClusterRefusedError` if the last examination failed. Earlier ones may fail, because a node that is
    restarting does not respond.
    """

    async def poll() -> list[Finding]:
        return diagnose(await facts_of(cluster, all_groups=max_lag is not None), max_lag=max_lag)

    return await _until_healthy(poll, bad, seconds, checks)


async def examine_stop(cluster: ClusterQueries, place: Subject, seconds: float) -> list[Finding]:
    """Checks whether a host or rack can stop now, and waits up to `seconds` for that. Raises as `examine`."""

    async def poll() -> list[Finding]:
        facts = await facts_of(cluster, quick=True)
        if DoctorCheck.MACHINES in facts.unknown:
            return [finding for finding in diagnose(facts) if finding.check == DoctorCheck.MACHINES]
        brokers = members_of(place.type, place.name, facts.racks if place.type is SubjectType.RACK else facts.machines)
        result = judge_stop(facts, place, brokers)
        emptied = brokers - facts.away - {partition.leader for partition in facts.placed}
        if result.level is not Level.OK or not emptied:
            return [result]

        try:
            forwarding = await forwarded_traffic(cluster, emptied)
        except ClusterRefusedError as problem:
            return [with_fields(result, cause=f"{result.cause}; forwarded producers were not checked: {problem}")]
        return [judge_forwarding(place, forwarding) if forwarding else result]

    return await _until_healthy(poll, (Level.CRITICAL, Level.UNKNOWN), seconds, CHECKS)


async def _until_healthy(
    poll: Callable[[], Awaitable[list[Finding]]], bad: Collection[Level], seconds: float, checks: Collection[str]
) -> list[Finding]:
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    while True:
        try:
            findings = await poll()
        except NoSuchPlaceError:
            raise
        except ClusterRefusedError:
            if loop.time() >= deadline:
                raise
        else:
            if is_healthy(findings, bad, checks) or loop.time() >= deadline:
                return findings
        await sleep(_AGAIN_SECONDS)


async def facts_of(
    cluster: ClusterQueries,
    placed: Sequence[Placed] | None = None,
    lags: Iterable[GroupLagSummary] | None = None,
    settings: Mapping[str, Mapping[str, str]] | None = None,
    *,
    quick: bool = False,
    all_groups: bool = False,
) -> Facts:
    """Collects the facts. Callers may pass `placed`, `lags` and `settings`. `quick` skips the slow checks.

    `all_groups` reads the lag of every empty group, however many there are.

    Raises `ClusterRefusedError` if the brokers and partitions cannot be read."""
    if placed is None:
        await cluster.prefer_broker_with_controller()
        placed = await layout(cluster)
    brokers = await list_brokers(cluster, placed)
    unknown: dict[DoctorCheck, str] = {}
    denied: set[DoctorCheck] = set()

    async def attempt[T](check: DoctorCheck, work: Awaitable[T], otherwise: T) -> T:
        try:
            return await work
        except ClusterRefusedError as problem:
            unknown[check] = str(problem)
            if problem.exit_code == DENIED:
                denied.add(check)
            return otherwise

    active = tuple(broker.id for broker in brokers if broker.is_active)
    silent = tuple(await cluster.silent(active))
    fenced = tuple(broker.id for broker in brokers if not broker.is_active)
    controller, voters, skew = await attempt(
        DoctorCheck.CONTROLLER, _quorum(cluster, {*silent, *fenced}), (None, (), None)
    )
    if skew is None:
        unknown[DoctorCheck.CLOCKS] = unknown.get(DoctorCheck.CONTROLLER, "the controller does not report its time")
        if DoctorCheck.CONTROLLER in denied:
            denied.add(DoctorCheck.CLOCKS)
    alerts = await attempt(DoctorCheck.ALERTS, cluster.alerts(), ())
    loads = None if quick or alerts is None else await attempt(DoctorCheck.LOAD, cluster.loads(), ())
    backup = None if quick or alerts is None else await attempt(DoctorCheck.BACKUP, cluster.backup(), None)
    if backup is None and not quick and any(place.topic == TIER_TOPIC for place in placed):
        why = "no broker serves HTTP to this host" if alerts is None else "no broker reports it over HTTP"
        unknown.setdefault(DoctorCheck.BACKUP, f"the age of the backup is unknown: {why}")
    verdicts = None if alerts is None else await attempt(DoctorCheck.LAG, cluster.verdicts(), None)
    if settings is None:
        topics = {place.topic for place in placed}
        settings = await attempt(DoctorCheck.SETTINGS, topic_settings(cluster, topics, (*BEARING, FORMER_REPLICAS)), {})
    machines = await attempt(DoctorCheck.MACHINES, machines_of(cluster, brokers), {})
    if len(set(machines.values())) > 1 and (missing := _missing_for_outages(placed, settings, voters)):
        unknown[DoctorCheck.MACHINES] = f"the effect of a host failure is unknown without {missing}"
    access = Settings()
    if not silent and not quick:
        access = await attempt(DoctorCheck.SETTINGS, access_settings(cluster), access)
    closed_ports, vantage = await asyncio.gather(
        _closed_ports(cluster, brokers, {*silent, *fenced}), cluster.vantage(brokers)
    )
    has_links = alerts is not None and DoctorCheck.ALERTS not in unknown and len(brokers) > 1
    facts = Facts(
        vantage=vantage,
        network=await attempt(DoctorCheck.ALERTS, cluster.network(), None) if has_links else None,
        access=access,
        active=active,
        fenced=fenced,
        machines=machines,
        racks={broker.id: broker.rack for broker in brokers if broker.rack},
        starts={broker: await _start_command(cluster, broker) for broker in fenced},
        placed=tuple(placed),
        controller=controller,
        voters=voters,
        skew_ms=skew,
        disks={},
        lags={},
        settings=settings,
        silent=silent,
        refused_certificates=cluster.refused_certificates(),
        hung=tuple(broker for broker in fenced if closed_ports.get(broker) is False),
        stopped=tuple(broker for broker in silent if closed_ports.get(broker)),
        loads=loads or (),
        backup=backup if backup is not None and backup.enabled else None,
        unknown=unknown,
        denied=denied,
        features=[] if silent else await attempt(DoctorCheck.SETTINGS, list_features(cluster), []),
        alerts=alerts or (),
        verdicts=verdicts or (),
        traffic_drops=() if silent or alerts is None else await attempt(DoctorCheck.LOAD, cluster.traffic_drops(), []),
        skipped=(*(NOT_QUICK if quick else ()), *((DoctorCheck.LOAD, DoctorCheck.ALERTS) if alerts is None else ())),
    )
    if silent:
        why = f"{'broker' if len(silent) == 1 else 'brokers'} {', '.join(map(str, silent))}: no response"
        unknown.update(dict.fromkeys((DoctorCheck.ALERTS,) if quick else (*NOT_QUICK, DoctorCheck.ALERTS), why))

    async def with_reports(known: Facts) -> Facts:
        is_needed = known.damaged or any(place.leader < 0 for place in known.placed)
        if not is_needed or alerts is None:
            return known
        return replace(known, replicas=await attempt(DoctorCheck.OFFLINE, _survey(cluster, active), known.replicas))

    if quick:
        return await with_reports(facts)
    answering = [broker for broker in active if broker not in silent]
    disks = {broker: tuple(await attempt(DoctorCheck.DISK, disks_of(cluster, broker), [])) for broker in answering}
    damaged = await attempt(
        DoctorCheck.DAMAGE, damaged_logs(cluster, [place for place in placed if place.leader not in silent]), []
    )
    if lags is None:
        lags = (
            []
            if silent
            else await attempt(DoctorCheck.LAG, group_lags(cluster, facts.verdicts, complete=all_groups), [])
        )
    all_lags = list(lags)
    behind = [group for group in all_lags if not group.is_omitted]
    blind = None
    if answering and not silent:
        rules = blind_host_rules(cluster, answering[0], has_acls=access.checked)
        blind = await attempt(DoctorCheck.SETTINGS, rules, None)
    has_http = alerts is not None and DoctorCheck.ALERTS not in unknown
    rotation = await attempt(DoctorCheck.SETTINGS, cluster.secret_rotation(), None) if has_http else None
    facts = replace(
        facts,
        disks=disks,
        blind_host_rules=blind,
        secret_rotation=rotation,
        secret_files={
            broker: await _secret_file(cluster, broker) for broker in answering if controller == NO_CONTROLLER
        },
        damaged=tuple(damaged),
        lags={group.name: group.minimum for group in behind},
        deserted={group.name for group in behind if group.state in (EMPTY, DEAD)},
        omitted_groups=len(all_lags) - len(behind),
    )
    return await with_reports(facts)


async def _survey(cluster: ClusterQueries, active: Iterable[int]) -> ReplicaSurvey:
    """Collects the reports of replicas from a cluster that serves HTTP."""
    reports = await cluster.replica_reports()
    if reports is None:
        return ReplicaSurvey(ReplicaReport(broker, ReportOutcome.SILENT) for broker in active)
    return ReplicaSurvey(reports)


def _missing_for_outages(placed: Sequence[Placed], settings: Collection[str], voters: Sequence[VoterLag]) -> str:
    if not voters:
        return "the voters"
    return next((f"the settings of {place.topic}" for place in placed if place.topic not in settings), "")


async def _closed_ports(
    cluster: ClusterQueries, brokers: Sequence[BrokerRow], away: Collection[int]
) -> dict[int, bool]:
    """Checks whether the ports of unreachable brokers are closed.

    An address that brokers share belongs to a proxy, and is inconclusive.
    """
    addresses = [(broker.host, broker.port) for broker in brokers]
    own = {
        broker.id: address
        for broker, address in zip(brokers, addresses, strict=True)
        if broker.id in away and addresses.count(address) == 1
    }
    closed = await asyncio.gather(*(cluster.is_port_closed(*address) for address in own.values()))
    return dict(zip(own, closed, strict=True))


async def _start_command(cluster: ClusterQueries, broker: int) -> str:
    """Returns the broker's start command. It is empty on errors, because the finding needs none."""
    with suppress(ClusterRefusedError):
        return await start_command(cluster, broker)
    return ""


async def _secret_file(cluster: ClusterQueries, broker: int) -> str:
    """Returns the path of the broker's secret. It is empty on errors, because `sprawl recover-quorum` asks for it."""
    with suppress(ClusterRefusedError):
        return await secret_file(cluster, broker)
    return ""


async def _quorum(cluster: ClusterQueries, away: set[int]) -> tuple[int | None, tuple[VoterLag, ...], int | None]:
    """Returns the controller, the voters, and the skew of the controller's clock. `away`: fenced and silent brokers."""
    before = cluster.now_ms()
    try:
        quorum, _ = await quorum_state(cluster)
    except ClusterRefusedError as problem:
        found_none = problem.code is ErrorCode.REQUEST_TIMED_OUT
        if not found_none and problem.exit_code != UNREACHABLE:
            raise
        known = await last_known_voters(cluster)
        if not found_none and not is_majority_offline(known, away):
            raise
        return NO_CONTROLLER, tuple(VoterLag(node, None) for node in known), None
    after = cluster.now_ms()
    # The leader's last caught-up time is always the current time on its own clock.
    now = next(
        (voter.last_caught_up_timestamp for voter in quorum.current_voters if voter.replica_id == quorum.leader_id), -1
    )
    voters = tuple(
        VoterLag(voter.replica_id, max(0, now - voter.last_caught_up_timestamp) if now > 0 else None)
        for voter in quorum.current_voters
    )
    skew = None if now <= 0 else 0 if before <= now <= after else now - (after if now > after else before)
    return quorum.leader_id, voters, skew


async def damaged_logs(cluster: ClusterQueries, placed: Sequence[Placed]) -> list[Placed]:
    """Returns the damaged partitions. Raises `ClusterRefusedError` if it finds none, but may not read all."""
    damaged: list[Placed] = []
    denied = ""
    led = [place for place in placed if place.leader >= 0]
    for at in range(0, len(led), _AT_ONCE):
        some = {(place.topic, place.partition): place for place in led[at : at + _AT_ONCE]}
        leaders = {part: Leader(place.leader) for part, place in some.items()}
        answers = await fetch_of(cluster, leaders, dict.fromkeys(some, _NOWHERE), partition_bytes=1)
        for part, data in answers.items():
            if data.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
                damaged.append(some[part])
            elif data.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                denied = part[0]
    if denied and not damaged:
        raise ClusterRefusedError.of(denied, ErrorCode.TOPIC_AUTHORIZATION_FAILED, None)
    return damaged
