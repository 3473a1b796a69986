"""Diagnoses a cluster from collected `Facts` and returns findings, the worst first.

Critical: clients are affected, or will be by the next failure. Warning: look at it during the day. Advice: a setting
that costs safety; nothing is wrong with the cluster. Facts that could not be collected (None) become findings of their
own. This module asks no broker.
"""

from __future__ import annotations

import enum
import shlex
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from sprawl.groups.health.verdict import ALERTS
from sprawl.operations.acl_reasons import Settings, bypassed_denials, delay_targets
from sprawl.operations.alerts import cause_and_step
from sprawl.operations.disks import Disk
from sprawl.operations.layout import Placed
from sprawl.operations.loads import INACTIVE, load_sentence
from sprawl.operations.outages import Outage, Outages
from sprawl.quorum.image import FORMER_REPLICAS
from sprawl.runtime.durations import duration_text
from sprawl.security.acl import AclEntry

MOST_LAG: Final = 100_000
"""Records. A larger lag is worth a warning if the group has no verdict, as in a cluster without HTTP."""
_CURRENT_MS: Final = 10_000
"""A voter that caught up longer ago than this is of no help if another one fails."""
_SKEW_MS: Final = 5_000
_FULL: Final = 0.05
_FILLING: Final = 0.15
_NAMED_MOST: Final = 5
_NO_CONTROLLER: Final = -1


class Level(enum.StrEnum):
    CRITICAL = "critical"
    WARNING = "warning"
    UNKNOWN = "unknown"
    ADVICE = "advice"
    OK = "ok"


@dataclass(frozen=True, slots=True)
class VoterLag:
    node: int
    behind_ms: int | None
    """Milliseconds since the node had all metadata, by the controller's clock; None if the controller does not say."""


@dataclass(frozen=True, slots=True)
class Facts:
    active: tuple[int, ...]
    fenced: tuple[int, ...]
    placed: tuple[Placed, ...]
    controller: int | None
    """-1: none; None: it was not told."""
    voters: tuple[VoterLag, ...]
    skew_ms: int | None
    """Milliseconds by which the controller's clock is ahead of this machine's."""
    disks: Mapping[int, tuple[Disk, ...]]
    lags: Mapping[str, int]
    settings: Mapping[str, Mapping[str, str]]
    """Settings of each topic that concern the safety of its records."""
    topic_acls: Sequence[AclEntry] = ()
    """Is only collected in clusters with delay topics, as is `access`."""
    access: Settings = field(default_factory=Settings)
    deserted: Collection[str] = ()
    """Groups without members."""
    verdicts: Sequence[Mapping[str, Any]] = ()
    """Verdicts on groups, as `GET /v1/verdicts` returns them."""
    features: Sequence[Mapping[str, Any]] = ()
    """Features with their level, and the highest that all brokers support."""
    alerts: Sequence[Mapping[str, Any]] = ()
    """Alerts that fire on any node, as `GET /v1/alerts` returns them."""
    damaged: tuple[Placed, ...] = ()
    """Partitions whose leader has a damaged log."""
    starts: Mapping[int, str] = field(default_factory=dict)
    """Commands that start the fenced brokers; empty for those that report none."""
    silent: tuple[int, ...] = ()
    """Active brokers that do not answer."""
    hung: tuple[int, ...] = ()
    """Fenced brokers whose port is not closed."""
    stopped: tuple[int, ...] = ()
    """Silent brokers whose port is closed. Without a controller, they are never fenced."""
    secret_files: Mapping[int, str] = field(default_factory=dict)
    """The secret's file of each broker that answers, or an empty text. Is only collected without a controller."""
    loads: Sequence[Mapping[str, Any]] = ()
    """Load of each node, as `GET /v1/load` returns it."""
    backup: Mapping[str, Any] | None = None
    """Age of the backup, as `GET /v1/backup` returns it. None without a cloud tier, and in a quick examination."""
    unknown: Mapping[str, str] = field(default_factory=dict)
    """Checks whose facts could not be had, and why."""
    denied: Collection[str] = ()
    """Those of them whose facts this user may not have."""
    skipped: tuple[str, ...] = ()
    """Checks that were not wanted. They have no findings."""
    machines: Mapping[int, str] = field(default_factory=dict)
    """The machine of each broker."""
    racks: Mapping[int, str] = field(default_factory=dict)
    """The rack of each broker that has one."""


@dataclass(frozen=True, slots=True)
class Finding:
    check: str
    level: Level
    subject: str
    """The affected brokers, partitions, topics or groups."""
    message: str
    remedy: str | None = None
    """The next step; None if there is nothing to do."""
    docs: str | None = None
    """Page with an explanation, relative to the repository."""
    command: str | None = None
    """Command of the next step, ready to run; None if the step has none. `remedy` names it too."""

    def then_run(self, command: str) -> Finding:
        """Returns the finding with a command at the end of its remedy. An empty command changes nothing."""
        if not command:
            return self
        return replace(self, remedy=f"{self.remedy}: {command}" if self.remedy else command, command=command)

    @property
    def title(self) -> str:
        """Returns "broker 3" where `subject`, which programs read, is "3"."""
        if self.subject == "-":
            return self.check
        if self.check not in _ABOUT_BROKERS:
            return self.subject
        return f"{'brokers' if ', ' in self.subject and self.check != 'disk' else 'broker'} {self.subject}"


CHECKS: Final = (
    "brokers",
    "offline",
    "under-replicated",
    "damage",
    "controller",
    "machines",
    "clocks",
    "disk",
    "lag",
    "settings",
    "load",
    "backup",
    "alerts",
)
_TOLD_MOST: Final = 5
"""Alerts of one name whose causes a finding tells."""
_OVERLOADED: Final = "SprawlNodeOverloaded"
_SLOW_DISK: Final = "SprawlDiskSlow"
_SAME: Final = {
    "SprawlBrokerLost": "brokers",
    "SprawlPartitionsLeaderless": "offline",
    "SprawlPartitionsUnderMinIsr": "under-replicated",
    "SprawlPartitionsUnderReplicated": "under-replicated",
    "SprawlReplicasOffline": "damage",
    "SprawlNoController": "controller",
    "SprawlQuorumAtRisk": "controller",
    "SprawlDiskFull": "disk",
    "SprawlDiskNearlyFull": "disk",
    _SLOW_DISK: "disk",
    "SprawlTooFewReplicas": "settings",
    _OVERLOADED: "load",
    "SprawlBackupOld": "backup",
    **dict.fromkeys(ALERTS.values(), "lag"),
}
"""Alerts about problems that a check finds, too."""
_ABOUT_BROKERS: Final = ("brokers", "controller", "clocks", "disk", "load")
RESTART_CHECKS: Final = ("brokers", "offline", "under-replicated", "controller")
"""Checks that tell whether another node may be restarted."""
SLOW: Final = ("damage", "disk", "lag")
"""Checks that read something of each partition or group. With 10,000 partitions they take a second."""
NOT_QUICK: Final = (*SLOW, "load")
"""Checks that a quick examination leaves out. It learns of an overload from the alert."""
WAKE: Final = "see why there is no answer from "
CHECK_AGAIN: Final = ", and check again"
_SEE_DISK: Final = "see the slow disk of "
PAGES: Final = {
    "silent": "docs/operations.md#a-node-hangs",
    "brokers": "docs/operations.md#a-node-died",
    "offline": "docs/alerts.md#sprawlpartitionsleaderless",
    "under-replicated": "docs/alerts.md#sprawlpartitionsunderreplicated",
    "under-min-isr": "docs/alerts.md#sprawlpartitionsunderminisr",
    "damage": "docs/operations.md#a-replica-is-damaged",
    "controller": "docs/alerts.md#sprawlquorumatrisk",
    "majority": "docs/operations.md#a-majority-of-the-voters-is-lost",
    "machines": "docs/operations.md#a-machine-or-rack-must-not-fail",
    "clocks": "docs/operations.md#a-clock-is-wrong",
    "disk": "docs/operations.md#a-disk-is-full",
    "failed-disk": "docs/operations.md#a-disk-is-lost",
    "lag": "docs/operations.md#a-consumer-is-behind",
    "settings": "docs/operations.md#a-setting-is-at-risk",
    "load": "docs/alerts.md#sprawlnodeoverloaded",
    "backup": "docs/tiers.md#the-age-of-the-backup",
    "alerts": "docs/alerts.md#alerts",
    "unknown": "docs/admin.md#doctor",
}
"""The page about each kind of finding."""


def is_well(findings: Iterable[Finding], bad: Collection[Level], checks: Collection[str] = CHECKS) -> bool:
    """`checks`: only their findings count."""
    return not any(each.level in bad and each.check in checks for each in findings)


def diagnose(facts: Facts, *, most_lag: int | None = None) -> list[Finding]:
    """Returns at least one finding for each check that was not skipped; for `backup` only with a cloud tier.

    `most_lag` limits the lag of all groups."""
    found = [*_brokers(facts), *_partitions(facts), *_damage(facts), *_controller(facts), *_clocks(facts)]
    found += [
        *_disks(facts),
        *_verdicts(facts),
        *_lags(facts, most_lag),
        *_missing_replicas(facts),
        *_settings(facts),
        *_features(facts),
        *_loads(facts),
        *_backup(facts),
    ]
    found += _machines(facts)
    found += [*_slow_disks(facts), *_bypassed_acls(facts)]
    found += _alerts(facts, {each.check for each in found if each.level in (Level.CRITICAL, Level.WARNING)})
    found += [_unknown(facts, check, why) for check, why in facts.unknown.items()]
    judged = {*facts.skipped, "backup", *(each.check for each in found)}
    found += [Finding(check, Level.OK, "-", "nothing found") for check in CHECKS if check not in judged]
    order = list(Level)
    found.sort(key=lambda each: (order.index(each.level), CHECKS.index(each.check), each.subject))
    if facts.controller == _NO_CONTROLLER:  # no other step works without one
        found.sort(key=lambda each: each.check != "controller")
    return found


def _unknown(facts: Facts, check: str, why: str) -> Finding:
    if check in facts.denied:
        remedy = "retry as a user with DESCRIBE on the cluster, its topics and its groups"
    elif facts.silent:
        remedy = f"{_bring_back(facts, facts.silent)}{CHECK_AGAIN}"
    elif check == "backup":
        finding = Finding(check, Level.UNKNOWN, "-", why, "read the age from the bucket", PAGES["backup"])
        return finding.then_run("sprawl-admin tier verify")
    else:
        remedy = "check again; if this lasts, read the logs of the brokers"
    return Finding(check, Level.UNKNOWN, "-", why, remedy, PAGES["unknown"])


def _waiting(facts: Facts, led: int) -> str:
    if not led:
        return "It leads no partitions, so clients need not wait"
    subject = "a partition" if led == 1 else f"{led} partitions"
    waiting = f"Clients cannot write or read {subject} until it answers"
    if facts.controller is None:
        return f"{waiting}, or until a controller elects another leader"
    if _lacks_majority(facts) or facts.controller == _NO_CONTROLLER:
        return f"{waiting}: no other leader can be elected without a controller"
    return f"{waiting}, or until another broker leads in some seconds"


def _brokers(facts: Facts) -> Iterator[Finding]:
    session = "" if facts.controller == _NO_CONTROLLER else ", but has not lost its session yet"
    for broker in facts.silent:
        led = sum(each.leader == broker for each in facts.placed)
        if broker in facts.stopped:
            message = f"does not answer, and its port is closed: it has stopped. {_waiting(facts, led)}"
            remedy = f"start broker {broker} with its data directory; if it runs, check its address and network"
            yield Finding("brokers", Level.CRITICAL, str(broker), message, remedy, PAGES["brokers"])
            continue
        yield Finding(
            "brokers",
            Level.CRITICAL,
            str(broker),
            f"does not answer{session}. {_waiting(facts, led)}",
            f"{WAKE}broker {broker}: end its process if it hangs and start it again, or repair its network",
            PAGES["silent"],
        )
    for broker in facts.fenced:
        if broker in facts.hung:
            message = "does not answer the controller, but its port is not closed: it hangs, starts, or is cut off"
            remedy = (
                f"{WAKE}broker {broker}: read its log, and check its machine and network. If its process hangs, end it "
                "and start it again"
            )
            yield Finding("brokers", Level.CRITICAL, str(broker), message, remedy, PAGES["silent"])
            continue
        start = ". On its machine, run" if facts.starts.get(broker) else ""
        yield Finding(
            "brokers",
            Level.CRITICAL,
            str(broker),
            "registered, but not active: it has stopped, or cannot reach the controller",
            f"start broker {broker} with its data directory; if it runs, read its log{start}",
            PAGES["brokers"],
        ).then_run(facts.starts.get(broker, ""))


def _partitions(facts: Facts) -> Iterator[Finding]:
    offline = [each for each in facts.placed if each.leader < 0]
    if offline:
        otherwise = "its replicas do not open: read the log of"
        if facts.controller == _NO_CONTROLLER:
            otherwise = "bring back a controller first; if no leader follows, read the log of"
        yield Finding(
            "offline",
            Level.CRITICAL,
            _named(offline),
            f"{_partitions_counted(offline)} without a leader: clients cannot write or read there",
            _revival(facts, offline, otherwise),
            PAGES["offline"],
        )
    thin = [each for each in facts.placed if each.leader >= 0 and len(each.in_sync) < len(each.replicas)]
    if thin:
        closed = sum(len(each.in_sync) < _least(facts, each) for each in thin)
        told = f"; {closed} of them with fewer than min.insync.replicas: acks=all is refused" if closed else ""
        yield Finding(
            "under-replicated",
            Level.CRITICAL,
            _named(thin),
            f"{_partitions_counted(thin)} with replicas that are not in sync{told}",
            _room_for(facts, thin)
            or _faster_disks_for(facts, thin)
            or _revival(facts, thin, "wait until they have caught up; if they do not, look at disk and network of"),
            PAGES["under-min-isr" if closed else "under-replicated"],
        )


def _revival(facts: Facts, ailing: Iterable[Placed], otherwise: str) -> str:
    """Names the brokers to start: those that are away and have replicas. Names all missing ones if none is away."""
    missing = {broker for each in ailing for broker in each.replicas if broker not in each.in_sync or each.leader < 0}
    away = missing & {*facts.fenced, *facts.silent}
    return _bring_back(facts, away) if away else f"{otherwise} {_brokers_named(missing)}"


def _bring_back(facts: Facts, away: Collection[int]) -> str:
    """Returns the step for brokers that are away. A start does not help a broker whose process still runs."""
    running = {*facts.hung, *facts.silent}.intersection(away).difference(facts.stopped)
    slow = _slow_disk_alerts(facts).keys() & set(away).difference(running, facts.fenced, facts.stopped)
    steps = (("start ", set(away) - running - slow), (WAKE, running), (_SEE_DISK, slow))
    return ", and ".join(f"{step}{_brokers_named(brokers)}" for step, brokers in steps if brokers)


def _room_for(facts: Facts, ailing: Iterable[Placed]) -> str:
    """Names the full disks if they alone explain why replicas are not in sync; otherwise returns an empty string."""
    missing = {broker for each in ailing for broker in each.replicas if broker not in each.in_sync}
    full = {broker for broker, disks in facts.disks.items() if any(each.usable == 0 < each.total for each in disks)}
    if not missing or not missing <= full:
        return ""
    return f"make room on the full disk of {_brokers_named(missing)}; the replicas then catch up"


def _faster_disks_for(facts: Facts, ailing: Iterable[Placed]) -> str:
    """Names the slow disks if they alone explain why replicas are not in sync; otherwise returns an empty string."""
    missing = {broker for each in ailing for broker in each.replicas if broker not in each.in_sync}
    if not missing <= _slow_disk_alerts(facts).keys() - {*facts.fenced}:
        return ""
    return f"{_SEE_DISK}{_brokers_named(missing)}; the replicas return when it is well"


def _slow_disk_alerts(facts: Facts) -> dict[int, Mapping[str, Any]]:
    slow = (alert for alert in facts.alerts if alert["name"] == _SLOW_DISK)
    return {int(alert["subject"].removeprefix("broker ")): alert for alert in slow}


def _damage(facts: Facts) -> Iterator[Finding]:
    for each in facts.damaged:
        name = f"{each.topic}-{each.partition}"
        told = f"damaged on broker {each.leader}: clients can read only the records before the damage, and cannot write"
        command = ""
        if len(each.replicas) > 1:
            remedy = (
                f"wait for the repair from another replica; if it does not happen, read the log of broker {each.leader}"
            )
        else:
            told = f"{told}. It has no other replica"
            command = f"sprawl accept-loss --data-dir {shlex.quote(_directory(facts, each))}"
            remedy = f"to see what is lost before you give it up, stop broker {each.leader}, and on its machine run"
        yield Finding("damage", Level.CRITICAL, name, told, remedy, PAGES["damage"]).then_run(command)


def _directory(facts: Facts, each: Placed) -> str:
    """The data directory that has the partition; its setting's name where the broker does not say."""
    for disk in facts.disks.get(each.leader, ()):
        if any((held.topic, held.partition) == (each.topic, each.partition) for held in disk.held):
            return disk.path
    return "LOG_DIR"


def _controller(facts: Facts) -> Iterator[Finding]:
    if facts.controller is None:
        return
    everyone = ", ".join(str(voter.node) for voter in facts.voters) or "-"
    if facts.controller == _NO_CONTROLLER:
        yield _no_controller(facts, everyone)
        return
    current = [voter for voter in facts.voters if voter.behind_ms is None or voter.behind_ms <= _CURRENT_MS]
    needed = len(facts.voters) // 2 + 1
    behind = [voter.node for voter in facts.voters if voter not in current]
    late = ", ".join(map(str, behind))
    remedy = _bring_back(facts, behind) if behind else "start voters until a majority runs"
    if len(current) < needed:
        told = f"{len(current)} of {len(facts.voters)} voters are current: no majority"
        yield Finding("controller", Level.CRITICAL, late or "-", told, remedy, PAGES["majority"])
    elif late:
        spare = len(current) - needed
        level = Level.WARNING if spare else Level.CRITICAL
        failures = "one more voter fails" if spare == 0 else f"{spare + 1} more voters fail"
        told = f"behind in the metadata quorum. If {failures}, the cluster cannot elect leaders"
        yield Finding("controller", level, late, told, remedy, PAGES["controller"])
    if len(facts.voters) < 3 <= len(facts.active):
        told = f"{len(facts.voters)} voters among {len(facts.active)} brokers: have 3"
        remedy = "wait a minute, because the cluster adds voters; if it does not"
        too_few = Finding("controller", Level.WARNING, everyone, told, remedy, PAGES["controller"])
        yield too_few.then_run("sprawl-admin quorum describe")


def _away_voters(facts: Facts) -> list[int]:
    """A fenced voter whose port is open may be starting, and votes then."""
    away = {*facts.silent, *facts.fenced}.difference(facts.hung)
    return [voter.node for voter in facts.voters if voter.node in away]


def _lacks_majority(facts: Facts) -> bool:
    return 0 < len(facts.voters) <= 2 * len(_away_voters(facts))


def _no_controller(facts: Facts, voters: str) -> Finding:
    told = "no controller: no leader can be elected, and metadata cannot change"
    away = _away_voters(facts)
    if len(facts.voters) == 1 and not away:
        remedy = f"start broker {voters}. If it runs, check its disk or, without one, its object store"
        return Finding("controller", Level.CRITICAL, voters, told, remedy, PAGES["majority"])
    if _lacks_majority(facts):
        told = f"{told}. A majority of the voters does not answer: {_brokers_named(away)}"
    remedy = (
        "start voters until a majority runs, each with its data directory, or repair the network between them. If "
        "their disks are lost for good, stop the surviving nodes, and see the plan on their machine"
    )
    finding = Finding("controller", Level.CRITICAL, voters, told, remedy, PAGES["majority"])
    return finding.then_run(shlex.join(["sprawl", "recover-quorum", *_recovery_options(facts)]))


def _recovery_options(facts: Facts) -> list[str]:
    """Returns the data directory and the secret's file of a machine that answers; a placeholder if none tells them."""
    for broker, disks in facts.disks.items():
        if disks:
            options = ["--data-dir", disks[0].path.removesuffix(f"/node-{broker}")]
            secret_file = facts.secret_files.get(broker)
            return [*options, "--secret-file", secret_file] if secret_file else options
    return ["--data-dir", "DATA_DIR"]


def _machines(facts: Facts) -> Iterator[Finding]:
    """Tells for each machine and each rack what stops if it goes."""
    if not facts.machines or "machines" in facts.unknown:
        return
    machines, racks = _members(facts.machines), _members(facts.racks)
    if len(machines) == 1:
        yield Finding("machines", Level.OK, f"machine {min(machines)}", "has all brokers: all stops if it goes")
        return
    by_design, at_present = _outages(facts, only_in_sync=False), _outages(facts, only_in_sync=True)
    needed_for_now: list[str] = []
    for kind, places in (("machine", machines), ("rack", racks)):
        for name, brokers in sorted(places.items()):
            if brokers <= {*facts.fenced, *facts.silent}:
                message, remedy = "is away: none of its brokers answers", _bring_back(facts, brokers)
                yield Finding("machines", Level.WARNING, f"{kind} {name}", message, remedy, PAGES["brokers"])
            elif outage := by_design.without(brokers):
                level = Level.ADVICE if brokers == facts.machines.keys() else Level.WARNING
                remedy = _spreading(facts, outage, kind, len(places))
                yield Finding("machines", level, f"{kind} {name}", _if_it_goes(outage), remedy, PAGES["machines"])
            elif _outage_now(facts, at_present, brokers):
                needed_for_now.append(f"{kind} {name}")
            else:
                yield Finding("machines", Level.OK, f"{kind} {name}", _if_it_goes(outage))
    if needed_for_now:
        message = "must keep running, because other replicas or voters are missing"
        yield Finding("machines", Level.WARNING, _listed(needed_for_now), message, _catch_up(facts), PAGES["machines"])


def judge_stop(facts: Facts, subject: str, brokers: frozenset[int]) -> Finding:
    """Tells whether these brokers may stop now. The facts of the check `machines` must be known."""
    outage = _outage_now(facts, _outages(facts, only_in_sync=True), brokers)
    if not outage:
        return Finding("machines", Level.OK, subject, _if_it_goes(outage))
    lasting = _outages(facts, only_in_sync=False).without(brokers)
    remedy = _spreading(facts, lasting, "machine", len(_members(facts.machines))) if lasting else _catch_up(facts)
    return Finding("machines", Level.CRITICAL, subject, _if_it_goes(outage), remedy, PAGES["machines"])


def _members(places: Mapping[int, str]) -> dict[str, frozenset[int]]:
    return {name: frozenset(broker for broker in places if places[broker] == name) for name in set(places.values())}


def _outages(facts: Facts, *, only_in_sync: bool) -> Outages:
    voters = [voter.node for voter in facts.voters]
    return Outages(facts.placed, facts.settings, facts.machines.keys(), voters, only_in_sync=only_in_sync)


def _outage_now(facts: Facts, outages: Outages, brokers: frozenset[int]) -> Outage:
    """Returns what stops without these brokers and without those that are away."""
    late = {voter.node for voter in facts.voters if (voter.behind_ms or 0) > _CURRENT_MS}
    return outages.without(brokers | {*facts.fenced, *facts.silent}, late)


def _if_it_goes(outage: Outage) -> str:
    effects = []
    if outage.controller:
        effects.append("the voters lose their majority, so no leaders are elected and no topics are created")
    if outage.offline:
        effects.append(f"no replica is left of {_partitions_counted(outage.offline)} ({_named(list(outage.offline))})")
    if outage.read_only:
        effects.append(
            f"acks=all is refused in {_partitions_counted(outage.read_only)} ({_named(list(outage.read_only))})"
        )
    return f"if it goes, {'; '.join(effects) or 'nothing stops'}"


def _spreading(facts: Facts, outage: Outage, kind: str, places: int) -> str:
    """Returns the step after which the cluster outlives a machine or rack. `places` is the number of these."""
    steps = [f"add {kind}s until there are three: voters and replicas then spread by themselves"] if places < 3 else []
    growing = _growing_topics(facts)
    stopped = [place for place in (*outage.offline, *outage.read_only) if place.topic not in growing]
    if narrow := sorted({place.topic for place in stopped if len(place.replicas) <= _least(facts, place)}):
        steps.append(f"give {_listed(narrow)} three replicas and min.insync.replicas=2")
    if steps:
        return "; ".join(steps)
    wait = "wait while the cluster spreads voters and replicas; if none move, the page names the causes"
    if empty := set(facts.active).difference(*(place.replicas for place in facts.placed)):
        return f"there are no replicas on {_brokers_named(empty)}: after a drain, run `broker resume`. Otherwise {wait}"
    return wait


def _catch_up(facts: Facts) -> str:
    return _bring_back(facts, {*facts.fenced, *facts.silent}) or "wait until all replicas and voters have caught up"


def _clocks(facts: Facts) -> Iterator[Finding]:
    if facts.skew_ms is not None and abs(facts.skew_ms) > _SKEW_MS:
        way = "ahead of" if facts.skew_ms > 0 else "behind"
        told = f"its clock is {duration_text(abs(facts.skew_ms) / 1000)} {way} this machine's"
        remedy = f"synchronize the clocks of broker {facts.controller} and this machine with NTP"
        yield Finding("clocks", Level.WARNING, str(facts.controller), told, remedy, PAGES["clocks"])


def _disks(facts: Facts) -> Iterator[Finding]:
    internal = _internal(facts)
    for broker, disks in sorted(facts.disks.items()):
        for disk in disks:
            subject = f"{broker}: {disk.path}"
            if disk.failed:
                remedy = f"replace the disk of broker {broker}, and start it with an empty directory"
                told = "the data directory has failed"
                yield Finding("disk", Level.CRITICAL, subject, told, remedy, PAGES["failed-disk"])
            elif disk.total > 0 and 0 <= disk.usable < _FILLING * disk.total:
                level = Level.CRITICAL if disk.usable < _FULL * disk.total else Level.WARNING
                told = f"{100 * disk.usable / disk.total:.1f} % free" if disk.usable else "full: writes are refused"
                remedy, command = _room(disk, internal)
                yield Finding("disk", level, subject, told, remedy, PAGES["disk"]).then_run(command)


def _slow_disks(facts: Facts) -> Iterator[Finding]:
    """Repeats the controller's alerts, with the directory of each disk."""
    for broker, alert in _slow_disk_alerts(facts).items():
        subject = ": ".join([str(broker), *(disk.path for disk in facts.disks.get(broker, ()))])
        level = Level.WARNING if alert.get("silenced_until") is None else Level.ADVICE
        yield Finding("disk", level, subject, *cause_and_step(alert), alert["docs"])


def _internal(facts: Facts) -> frozenset[str]:
    """Returns the topics in which the cluster keeps its own state. It gives them their replicas by itself."""
    return frozenset(each.topic for each in facts.placed if each.internal)


def _room(disk: Disk, internal: Container[str]) -> tuple[str, str]:
    """Returns the next step and its command."""
    sizes: dict[str, int] = {}
    for each in disk.held:
        sizes[each.topic] = sizes.get(each.topic, 0) + each.size
    largest = max((name for name in sizes if name not in internal), key=sizes.__getitem__, default=None)
    if largest is None:
        return "topics use little of the disk: delete other files, or enlarge the disk", ""
    size = f"{sizes[largest] / 1_000_000:,.0f} MB"
    return f"make room: {largest} takes {size}; shorten its retention, or trim it", f"sprawl-admin topic trim {largest}"


def _verdicts(facts: Facts) -> Iterator[Finding]:
    """A verdict whose alert is silenced is only advice."""
    silenced = {(alert["name"], alert["subject"]) for alert in facts.alerts if alert.get("silenced_until") is not None}
    for verdict in facts.verdicts:
        level = Level(verdict["level"])
        if (ALERTS.get(verdict["kind"]), f"{verdict['group']}/{verdict['topic']}") in silenced:
            level = Level.ADVICE
        if level is not Level.OK:
            finding = Finding("lag", level, verdict["group"], verdict["message"], verdict["remedy"], PAGES["lag"])
            yield finding.then_run(verdict["command"] or "")


def _lags(facts: Facts, limit: int | None) -> Iterator[Finding]:
    """Without a `limit`, leaves out the groups that have a verdict."""
    most = MOST_LAG if limit is None else limit
    judged = {verdict["group"] for verdict in facts.verdicts} if limit is None else set()
    behind = {group: lag for group, lag in sorted(facts.lags.items()) if lag > most and group not in judged}
    deserted = [group for group in behind if group in facts.deserted]
    if deserted:
        told = f"more than {most:,} records behind, and without members"
        remedy = "start its consumers, or delete it if it is not used"
        finding = Finding("lag", Level.ADVICE, _listed(deserted), told, remedy, PAGES["lag"])
        yield finding.then_run(f"sprawl-admin group delete {shlex.quote(deserted[0])}")
    for group, lag in behind.items():
        if group not in facts.deserted:
            told = f"{lag:,} records behind; more than {most:,}"
            finding = Finding("lag", Level.WARNING, group, told, "find the slow member", PAGES["lag"])
            yield finding.then_run(f"sprawl-admin group describe {shlex.quote(group)} --members")


def _loads(facts: Facts) -> Iterator[Finding]:
    """Describes each node, even one that is well. Its alert decides whether it is overloaded, and what helps."""
    alerts = {alert["node"]: alert for alert in facts.alerts if alert["name"] == _OVERLOADED}
    for load in facts.loads:
        node = load["node"]
        if node in facts.silent:
            continue  # `Facts.unknown` has it
        if load["unknown"] == INACTIVE:
            continue  # the check of brokers names it
        if load["unknown"]:
            remedy = f"check again, or upgrade broker {node}"
            yield Finding("load", Level.UNKNOWN, str(node), load["unknown"], remedy, PAGES["unknown"])
        elif node in alerts:
            level = Level.WARNING if alerts[node].get("silenced_until") is None else Level.ADVICE
            remedy = cause_and_step(alerts[node])[1]
            yield Finding("load", level, str(node), load_sentence(load), remedy, PAGES["load"])
        else:
            yield Finding("load", Level.OK, str(node), load_sentence(load))


def _backup(facts: Facts) -> Iterator[Finding]:
    """Tells the age even if it is low, because a restore would lose that much."""
    backup, page = facts.backup, PAGES["backup"]
    if backup is None:
        return
    if backup["unknown"]:
        level, told = Level.UNKNOWN, f"the age of the backup is unknown: {backup['unknown']}"
    else:
        age = duration_text(max(backup["age_seconds"], 1))
        level, told = Level.OK, f"a restore from the bucket would lose the last {age} at most ({backup['oldest']})"
    if backup["overdue"]:
        level, told = Level.WARNING, f"{told}. The bucket is further behind than sprawl.tier.backup.age.ms allows"
    remedy = "if this lasts, look for errors of the store in the brokers' logs, and for a hanging transaction"
    yield Finding("backup", level, "-", told, *((None, None) if level is Level.OK else (remedy, page)))
    if topics := backup["topics_without_backup"]:
        told = "not in the backup, because the cloud tier is off, or its uploads are off or delayed"
        left_out = Finding("backup", Level.ADVICE, _listed(topics), told, "for each", page)
        yield left_out.then_run(f"sprawl-admin config alter topic {topics[0]} --set remote.storage.enable=true")


def _alerts(facts: Facts, found: Container[str]) -> Iterator[Finding]:
    """Returns the alerts about problems that no check has found. Alerts of one name are one finding, because one
    certificate may serve several listeners of all nodes."""
    by_name: dict[str, list[Mapping[str, Any]]] = {}
    for each in facts.alerts:
        if each.get("silenced_until") is None and _SAME.get(each["name"]) not in found:
            by_name.setdefault(each["name"], []).append(each)
    covered = sorted({alert["name"] for alert in facts.alerts if _SAME.get(alert["name"]) in found})
    if covered and not by_name:
        text = f"other findings tell the causes of {', '.join(covered)}"
        yield Finding("alerts", Level.ADVICE, "-", text, "follow their steps", PAGES["alerts"])
    for name, alerts in by_name.items():
        nodes: dict[str, list[int]] = {}
        for each in alerts:
            nodes.setdefault(cause_and_step(each)[0], []).append(each["node"])
        told = [f"{cause} ({_brokers_named(set(where))})" for cause, where in nodes.items()]
        more = f"; and {len(told) - _TOLD_MOST} more" if len(told) > _TOLD_MOST else ""
        subjects = [f"node {each['node']}" if each["subject"] == "node" else each["subject"] for each in alerts]
        yield Finding(
            "alerts",
            min((Level(each["severity"]) for each in alerts), key=list(Level).index),
            _listed(list(dict.fromkeys(subjects))),
            "; ".join(told[:_TOLD_MOST]) + more,
            cause_and_step(alerts[0])[1] or f"follow the page about {name}",
            alerts[0]["docs"],
            alerts[0].get("command"),
        )


def _former_replicas(facts: Facts) -> dict[str, int]:
    """Returns the topics that wait for the replicas that they had before a recovery or a restore, with their number."""
    return {topic: int(own[FORMER_REPLICAS]) for topic, own in facts.settings.items() if FORMER_REPLICAS in own}


def _growing_topics(facts: Facts) -> set[str]:
    """Returns the topics whose few replicas `_missing_replicas` explains. Internal topics grow with the others."""
    former = _former_replicas(facts)
    return {*former, *_internal(facts)} if former else set()


def _missing_replicas(facts: Facts) -> Iterator[Finding]:
    """Is only advice while the topics keep their `min.insync.replicas`, because a small cluster may be meant."""
    former = _former_replicas(facts)
    if not former:
        return
    wanted = max(former.values())
    remedy = "wait while the cluster adds replicas on the new machines"
    if len({facts.machines.get(broker) for broker in facts.active}) < wanted:
        remedy = (
            f"add machines until there are {wanted}, with empty data directories: the topics then grow by themselves"
        )
    is_below_minimum = any(
        len(each.replicas) < int(facts.settings[each.topic].get("min.insync.replicas", "1"))
        for each in facts.placed
        if each.topic in former
    )
    level = Level.WARNING if is_below_minimum else Level.ADVICE
    message = "fewer replicas than before the cluster was recovered or restored: records may have only one copy"
    yield Finding("settings", level, _listed(sorted(former)), message, remedy, PAGES["majority"])


def _settings(facts: Facts) -> Iterator[Finding]:
    growing = _growing_topics(facts)
    widths: dict[str, int] = {}
    for each in facts.placed:
        if each.topic not in growing:
            widths[each.topic] = min(len(each.replicas), widths.get(each.topic, len(each.replicas)))
    alone = sorted(topic for topic, width in widths.items() if width == 1 and len(facts.active) > 1)
    internal = _internal(facts)
    for own in (True, False):
        names = [topic for topic in alone if (topic in internal) is own]
        if names:
            message = "only one replica: its records are lost if the broker's disk fails"
            if own:
                remedy = "wait: the cluster adds replicas to internal topics"
                yield _at_risk(Level.WARNING, _listed(names), message, "", remedy)
            else:
                command = f"sprawl-admin topic alter {names[0]} --replicas {min(len(facts.active), 3)}"
                yield _at_risk(Level.ADVICE, _listed(names), message, command, "for each")
    for topic, settings in sorted(facts.settings.items()):
        width = widths.get(topic, 0)
        if settings.get("unclean.leader.election.enable") == "true":
            told = "unclean.leader.election.enable=true: a leader may lack acknowledged records"
            command = f"sprawl-admin config alter topic {topic} --set unclean.leader.election.enable=false"
            yield _at_risk(Level.ADVICE, topic, told, command)
        least = int(settings.get("min.insync.replicas", "1"))
        if least >= width > 1:
            told = (
                f"min.insync.replicas={least} with {width} replicas: when one broker is down, producers with acks=all "
                "fail"
            )
            command = f"sprawl-admin config alter topic {topic} --set min.insync.replicas={width - 1}"
            if least == width == 2 < len(facts.active):  # with min.insync.replicas=1, records may have only one copy
                command = f"sprawl-admin topic alter {topic} --replicas 3"
            yield _at_risk(Level.WARNING, topic, told, command)
        elif least > width == 1:
            told = f"min.insync.replicas={least} with 1 replica: acknowledged records have only one copy"
            command = f"sprawl-admin topic alter {topic} --replicas {least + 1}"
            if least >= len(facts.active):
                command = f"sprawl-admin config alter topic {topic} --set min.insync.replicas=1"
            yield _at_risk(Level.ADVICE, topic, told, command)
    risky = sorted(
        topic
        for topic, settings in facts.settings.items()
        if widths.get(topic, 0) >= 3 and settings.get("min.insync.replicas") == "1"
    )
    if risky:
        told = "min.insync.replicas=1: acknowledged records may have only one copy"
        command = f"sprawl-admin config alter topic {risky[0]} --set min.insync.replicas=2"
        yield _at_risk(Level.ADVICE, _listed(risky), told, command, "for each")


def _bypassed_acls(facts: Facts) -> Iterator[Finding]:
    targets = delay_targets(facts.settings)
    for name, principal in bypassed_denials(targets, facts.topic_acls, facts.access):
        message = (
            f"an ACL denies {principal} writes to {targets[name]}, but this delay topic delivers its records there"
        )
        command = f"sprawl-admin acl create {shlex.quote(principal)} write --topic {name} --deny"
        yield _at_risk(Level.WARNING, name, message, command)


def _features(facts: Facts) -> Iterator[Finding]:
    low = [each["name"] for each in facts.features if each["level"] < each["highest"]]
    if low:
        told = "all brokers support a higher level of these features"
        yield _at_risk(Level.ADVICE, _listed(low), told, "sprawl-admin feature alter --yes")


def _at_risk(level: Level, subject: str, told: str, command: str, remedy: str = "") -> Finding:
    return Finding("settings", level, subject, told, remedy, PAGES["settings"]).then_run(command)


def _least(facts: Facts, each: Placed) -> int:
    """`min.insync.replicas`, as far as there are so many replicas."""
    return min(int(facts.settings.get(each.topic, {}).get("min.insync.replicas", "1")), len(each.replicas))


def _brokers_named(brokers: Iterable[int]) -> str:
    names = [str(each) for each in sorted(brokers)]
    return f"broker {names[0]}" if len(names) == 1 else f"brokers {', '.join(names)}"


def _partitions_counted(placed: Collection[Placed]) -> str:
    return "1 partition" if len(placed) == 1 else f"{len(placed)} partitions"


def _named(placed: list[Placed]) -> str:
    """Names the partitions of users first, because only a few names are shown."""
    return _listed([f"{part.topic}-{part.partition}" for part in sorted(placed, key=lambda part: part.internal)])


def _listed(names: list[str]) -> str:
    more = len(names) - _NAMED_MOST
    return ", ".join(names[:_NAMED_MOST]) + (f" and {more} more" if more > 0 else "")
