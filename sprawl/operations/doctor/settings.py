"""Finds settings that put records at risk."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
    SubjectType,
    brokers_named,
    counted,
    some_names,
)
from sprawl.broker.internal_topics.replication import OWN_REPLICAS
from sprawl.cluster.metadata.image import FORMER_REPLICAS
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
    topics_of,
)
from sprawl.operations.doctor.outages import DISKLESS

GROW_COMMAND: Final = "sprawl-admin topic grow --yes"
INTERNAL_GROWTH: Final = (
    "the cluster adds replicas to internal topics automatically, up to their configured replication factor"
)
_PAGE: Final = "operations.md#risky-settings"
ONE_REPLICA: Final = ProblemKind(
    "one-replica", DoctorCheck.SETTINGS, Level.ADVICE, _PAGE, "Topics have only one replica: {names}"
)
UNCLEAN_ELECTION: Final = ProblemKind(
    "unclean-election", DoctorCheck.SETTINGS, Level.ADVICE, _PAGE, "Topic {names} allows unclean leader elections"
)
NO_SPARE_REPLICA: Final = ProblemKind(
    "no-spare-replica", DoctorCheck.SETTINGS, Level.WARNING, _PAGE, "Topic {names} has no spare replica"
)
ONE_COPY: Final = ProblemKind(
    "one-copy", DoctorCheck.SETTINGS, Level.ADVICE, _PAGE, "Acknowledged records may have only one copy: {names}"
)
NO_AUTHORIZER: Final = ProblemKind(
    "no-authorizer", DoctorCheck.SETTINGS, Level.WARNING, "security.md#permissions", "Authorization is disabled"
)
HOST_RULES_BLIND: Final = ProblemKind(
    "host-rules-blind",
    DoctorCheck.SETTINGS,
    Level.WARNING,
    "how-to/load-balancer.md#the-addresses-of-clients",
    "Rules based on client IP addresses have no effect",
)
FEATURE_LOW: Final = ProblemKind(
    "feature-low", DoctorCheck.SETTINGS, Level.ADVICE, _PAGE, "Feature levels can be raised: {names}"
)
SHRUNK: Final = ProblemKind(
    "shrunk",
    DoctorCheck.SETTINGS,
    Level.ADVICE,
    "operations.md#a-majority-of-the-voters-is-lost",
    "Topics have lost replicas: {names}",
)


def check_settings(facts: Facts) -> Iterator[Finding]:
    for check in (
        _missing_replicas,
        _topic_settings,
        _features,
        _missing_authorizer,
        _host_rules,
    ):
        yield from check(facts)


def _former_replicas(facts: Facts) -> dict[str, int]:
    """Returns the topics that wait for the replicas that they had before a recovery or a restore, with their number."""
    return {topic: int(own[FORMER_REPLICAS]) for topic, own in facts.settings.items() if FORMER_REPLICAS in own}


def growing_topics(facts: Facts) -> set[str]:
    """Returns the topics whose few replicas `_missing_replicas` explains. Internal topics grow with the others."""
    former = _former_replicas(facts)
    return {*former, *facts.internal_topics} if former else set()


def _missing_replicas(facts: Facts) -> Iterator[Finding]:
    """Finds topics with fewer replicas than before.

    If `min.insync.replicas` is met, that is only advice, because the cluster may be small on purpose.
    """
    former = _former_replicas(facts)
    if not former:
        return
    wanted = max(former.values())
    step = "wait while the cluster adds replicas on the new hosts"
    if len({facts.machines.get(broker) for broker in facts.active}) < wanted:
        step = (
            f"add hosts until there are {wanted}, with empty data directories: the topics then gain replicas "
            "automatically"
        )
    is_below_minimum = any(
        len(place.replicas) < int(facts.settings[place.topic].get("min.insync.replicas", "1"))
        for place in facts.placed
        if place.topic in former
    )
    level = Level.WARNING if is_below_minimum else Level.ADVICE
    cause = "fewer replicas than before the cluster was recovered or restored: records may have only one copy"
    yield SHRUNK.about(topics_of(sorted(former)), cause, step, level=level)


def _topic_settings(facts: Facts) -> Iterator[Finding]:
    growing = growing_topics(facts)
    widths: dict[str, int] = {}
    for place in facts.placed:
        is_in_bucket = facts.settings.get(place.topic, {}).get(DISKLESS) == "true"
        if place.topic not in growing and not is_in_bucket:
            widths[place.topic] = min(len(place.replicas), widths.get(place.topic, len(place.replicas)))
    is_one_machine = len(set(facts.machines.values())) == 1
    alone = sorted(topic for topic, width in widths.items() if width == 1 and len(facts.active) > 1)
    internal = facts.internal_topics
    cause = "with only one replica, records are lost if the broker's disk fails"
    if names := [topic for topic in alone if topic in internal]:
        step = "wait: the cluster adds replicas to internal topics"
        yield ONE_REPLICA.about(topics_of(names), cause, step, level=Level.WARNING)
    if names := [topic for topic in alone if topic not in internal]:
        if facts.machines and not is_one_machine:
            yield ONE_REPLICA.about(topics_of(names), cause, command=GROW_COMMAND)
        else:
            yield from _more_replicas(facts, names, cause)
    for topic, settings in sorted(facts.settings.items()):
        width = widths.get(topic, 0)
        if settings.get("unclean.leader.election.enable") == "true":
            cause = "unclean.leader.election.enable=true: a leader may lack acknowledged records"
            command = f"sprawl-admin config alter topic {topic} --set unclean.leader.election.enable=false"
            yield UNCLEAN_ELECTION.about([Subject.topic(topic)], cause, command=command)
        minimum = int(settings.get("min.insync.replicas", "1"))
        grows = topic in internal and width < OWN_REPLICAS
        if minimum >= width > 1:
            cause = (
                f"min.insync.replicas={minimum} with {counted(width, 'replica')}: when one broker is down, "
                "producers with "
                "acks=all fail"
            )
            command = f"sprawl-admin config alter topic {topic} --set min.insync.replicas={width - 1}"
            if minimum == width == 2 < len(facts.active):  # with min.insync.replicas=1, records may have only one copy
                command = f"sprawl-admin topic alter {topic} --replicas 3"
            action = (_internal_growth_step(facts), None) if grows else (None, command)
            yield NO_SPARE_REPLICA.about([Subject.topic(topic)], cause, *action)
        elif minimum > width == 1 and not is_one_machine:  # a single host has this setting for when the cluster grows
            cause = f"min.insync.replicas={minimum} with 1 replica: acknowledged records have only one copy"
            command = f"sprawl-admin topic alter {topic} --replicas {minimum + 1}"
            if minimum >= len(facts.active):
                command = f"sprawl-admin config alter topic {topic} --set min.insync.replicas=1"
            action = (_internal_growth_step(facts), None) if grows else (None, command)
            yield ONE_COPY.about([Subject.topic(topic)], cause, *action)
    risky = sorted(
        topic
        for topic, settings in facts.settings.items()
        if widths.get(topic, 0) >= 3 and settings.get("min.insync.replicas") == "1"
    )
    if risky:
        cause = "with min.insync.replicas=1, the leader alone acknowledges writes if its followers fail"
        command = f"sprawl-admin config alter topic {risky[0]} --set min.insync.replicas=2"
        step = 'change the default with `config alter broker ""`, or run this for each of these topics'
        yield ONE_COPY.about(topics_of(risky), cause, step if len(risky) > 1 else None, command)


def _internal_growth_step(facts: Facts) -> str:
    """Returns the step for an internal topic with too few replicas, whose settings need no change."""
    if len(set(facts.active) - facts.away) >= OWN_REPLICAS:
        return f"wait: {INTERNAL_GROWTH}"
    if facts.away:
        return f"bring {brokers_named(facts.away)} back online: {INTERNAL_GROWTH}"
    return f"add brokers until there are {OWN_REPLICAS}: {INTERNAL_GROWTH}"


def _more_replicas(facts: Facts, topics: Iterable[str], cause: str) -> Iterator[Finding]:
    """Advises one replica more than `min.insync.replicas`. With fewer, one stopped broker would stop the producers."""
    by_minimum: defaultdict[int, list[str]] = defaultdict(list)
    for topic in topics:
        by_minimum[int(facts.settings.get(topic, {}).get("min.insync.replicas", "1"))].append(topic)
    for minimum, names in sorted(by_minimum.items()):
        replicas = max(min(len(facts.active), 3), minimum + 1)
        if replicas > len(facts.active):
            step = (
                f"add brokers until there are {replicas}, because min.insync.replicas={minimum} needs a spare replica"
            )
            yield ONE_REPLICA.about(topics_of(names), cause, step)
        else:
            command = f"sprawl-admin topic alter {names[0]} --replicas {replicas}"
            yield ONE_REPLICA.about(topics_of(names), cause, "run this for each of these topics", command)


def _missing_authorizer(facts: Facts) -> Iterator[Finding]:
    if facts.access.has_logins and not facts.access.checked:
        cause = "clients authenticate, but there is no authorizer, so any user may read and delete everything"
        step = (
            "restart the brokers with authorizer.class.name=StandardAuthorizer and super.users (in the Helm chart: "
            "authorizer=true). Add allow.everyone.if.no.acl.found=true until all applications have their ACLs"
        )
        yield NO_AUTHORIZER.about([], cause, step)


def _host_rules(facts: Facts) -> Iterator[Finding]:
    if blind := facts.blind_host_rules:
        cause = (
            f"all clients of listener {', '.join(blind.listeners)} connect through a proxy and share its address, so "
            f"these rules cannot distinguish between clients: {some_names(blind.rules)}"
        )
        step = (
            "enable the PROXY protocol on the load balancer, and set "
            f"listener.name.{blind.listeners[0].lower()}.sprawl.trusted.proxies to the load balancer's address. If "
            "the load balancer already preserves client addresses, just set that property to 0.0.0.0"
        )
        yield HOST_RULES_BLIND.about([], cause, step)


def _features(facts: Facts) -> Iterator[Finding]:
    low = [Subject(SubjectType.FEATURE, feature.name) for feature in facts.features if feature.level < feature.highest]
    if low:
        cause = "all brokers support a higher level of these features"
        yield FEATURE_LOW.about(low, cause, command="sprawl-admin feature alter --yes")
