"""The table of impaired network links, which every broker builds from the gossip digests. It does no I/O.

A link is the path from one broker to another. Gossip's indirect probes deliver each broker's reports even if some of
its links are broken. The table decides two things, and `node/wiring/link_health_feature.py` acts on them:

- **Which host to demote.** It has unstable links to at least two running hosts, and to more than any other host has. A
  single link demotes neither end, because either may be the cause. No host is demoted if most links between the others
  are unstable too, and at most one host is demoted. One unstable link suffices if the host's other links are down,
  because stalls on a congested host may take minutes to end.
- **Which voter should be the controller**, if one reaches more hosts than the current controller.

A peer that does not respond may have stopped. Such a link therefore counts as down only after both brokers have sent
later digests, in which their event loops run without pauses.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, replace
from math import comb
from typing import Final

from sprawl.cluster.gossip.digest import Digest, LinkFault
from sprawl.cluster.gossip.probation import Probation

CONFIRM_SECONDS: Final = 2.0
"""The time for which evidence must hold, so that the reports of other brokers can arrive."""
_MIN_WITNESSES: Final = 2
_INCIDENT_SECONDS: Final = 10.0
"""Stalls that end further apart than this have different causes."""
_NEW_SECONDS: Final = 10.0
_UNCONFIRMED_FAULTS: Final = LinkFault.DOWN | LinkFault.NO_NEW_CONNECTIONS


@dataclass(frozen=True, slots=True)
class ImpairedLink:
    source: int
    target: int
    fault: LinkFault
    """Empty for a link with brief stalls."""
    stalled_seconds: float
    since: float
    until: float
    """The end of the latest stall, or the time of the report if the stall continues."""

    @property
    def ends(self) -> tuple[int, int]:
        return self.source, self.target


@dataclass(slots=True)
class _LinkEntry:
    link: ImpairedLink
    changed_at: float
    """The time at which this broker learned of the link's current fault."""
    is_confirmed: bool = False
    """True if both brokers are known to have run while the link was down."""


class LinkTable:
    def __init__(self) -> None:
        self._entries: dict[tuple[int, int], _LinkEntry] = {}
        self._digests: dict[int, tuple[Digest, float]] = {}
        """Each live broker's latest digest, and the time at which it arrived."""

    def update(self, digests: Mapping[int, Digest], now: float) -> None:
        previous_digests, previous_entries = self._digests, self._entries
        self._digests, self._entries = {}, {}
        for broker, digest in digests.items():
            previous = previous_digests.get(broker)
            self._digests[broker] = previous if previous and previous[0].wall_ms == digest.wall_ms else (digest, now)

        for source, (digest, received_at) in self._digests.items():
            for report in digest.links:
                since, until = received_at - report.age_seconds, received_at - report.calm_seconds
                link = ImpairedLink(source, report.peer, report.fault, report.stalled_seconds, since, until)
                entry = previous_entries.get(link.ends)
                if entry is None or entry.link.fault != link.fault:
                    entry = _LinkEntry(link, now)
                entry.link = link
                entry.is_confirmed = self._is_confirmed(entry)
                self._entries[link.ends] = entry

    def _is_confirmed(self, entry: _LinkEntry) -> bool:
        if entry.link.target not in self._digests:
            return False
        ends = (self._digests[broker] for broker in entry.link.ends)
        return entry.is_confirmed or all(
            digest.is_steady and received_at >= entry.changed_at + CONFIRM_SECONDS for digest, received_at in ends
        )

    def reported(self) -> list[ImpairedLink]:
        """Returns all reported links, including those with brief stalls and those whose target may have stopped."""
        return [entry.link for entry in self._entries.values()]

    def impaired(self) -> list[ImpairedLink]:
        """Returns the links that have a confirmed fault."""
        links = (
            entry.link if entry.is_confirmed else replace(entry.link, fault=entry.link.fault & ~_UNCONFIRMED_FAULTS)
            for _, entry in sorted(self._entries.items())
        )
        return [link for link in links if link.fault]

    def new_links(self, now: float) -> list[ImpairedLink]:
        """Returns the links with recent changes, about which more evidence is wanted."""
        return [entry.link for entry in self._entries.values() if now - entry.changed_at < _NEW_SECONDS]

    def stalled_seconds(self) -> Counter[int]:
        """Returns, for each broker, the total of the stalls on its links, except those of an earlier incident."""
        totals = Counter[int]()
        links = self.reported()
        latest = max((link.until for link in links), default=0.0)
        for link in links:
            if latest - link.until < _INCIDENT_SECONDS:
                totals.update(dict.fromkeys(link.ends, round(link.stalled_seconds)))
        return totals

    def omitted_links(self) -> int:
        """Returns the number of links with trouble that did not fit into the digests."""
        return sum(digest.omitted_links for digest, _ in self._digests.values())

    def reporting_brokers(self) -> set[int]:
        """Returns the brokers whose links are known. The others are offline or isolated."""
        return {broker for broker, (digest, _) in self._digests.items() if digest.is_steady is not None}


class HostDemotion:
    """Selects the brokers to demote for their network. Every broker runs one, so that a new controller can continue."""

    def __init__(self) -> None:
        self.wanted: frozenset[int] = frozenset()
        """The brokers that should give up their leaderships, or remain without them."""
        self._probation = Probation()
        self._suspect: str | None = None
        self._suspected_at = 0.0
        self._healthy_since: float | None = None

    def update(self, table: LinkTable, hosts: Mapping[int, str], demoted: Set[int], now: float) -> None:
        """Updates `wanted`. `hosts` has all registered brokers, and `demoted` those that are marked in the metadata."""
        self._probation.observe(demoted, now)
        demoted_hosts = {hosts[broker] for broker in demoted}
        pairs = _host_pairs(table.impaired(), LinkFault.UNSTABLE, hosts)
        running = {hosts[broker] for broker in table.reporting_brokers() & hosts.keys()}
        suspect = _host_that_explains(pairs, running, demoted_hosts)
        if suspect is None:
            down_pairs = _host_pairs(table.impaired(), LinkFault.DOWN, hosts)
            host = _host_that_explains(pairs | down_pairs, running, demoted_hosts)
            suspect = host if any(host in pair and pair <= running for pair in pairs) else None
        if suspect != self._suspect:
            self._suspect, self._suspected_at = suspect, now

        suspects = frozenset(broker for broker, host in hosts.items() if host == suspect)
        if not demoted:
            self.wanted = suspects if now - self._suspected_at >= CONFIRM_SECONDS else frozenset()
            self._healthy_since = None
        elif suspect in demoted_hosts:
            self.wanted = suspects
            self._healthy_since = None
        else:
            self._healthy_since = now if self._healthy_since is None else self._healthy_since
            has_recovered = now - self._healthy_since >= max(map(self._probation.seconds, demoted))
            self.wanted = frozenset() if has_recovered else frozenset(demoted)


def _host_that_explains(pairs: Set[frozenset[str]], running: Set[str], demoted_hosts: Set[str]) -> str | None:
    """Returns the host that the impaired links implicate. A link is evidence only if its other end is running."""
    witnesses = Counter(host for pair in pairs for host in pair if pair - {host} <= running)
    most = max(witnesses.values(), default=0)
    implicated = {host for host, count in witnesses.items() if count == most}
    implicated = implicated & demoted_hosts or implicated
    if most < _MIN_WITNESSES or len(implicated) > 1:
        return None

    host = implicated.pop()
    others = running - {host}
    unexplained = sum(pair <= others for pair in pairs)
    return host if most > unexplained and 2 * unexplained < comb(len(others), 2) else None


def better_controller(
    table: LinkTable, controller: int, voters: Collection[int], hosts: Mapping[int, str], demoted: Set[int]
) -> int | None:
    """Returns the voter that reaches the most hosts, if it reaches more than the controller.

    A voter's unconfirmed faults count against it, but the controller's do not. A link to a demoted broker counts only
    against that broker.
    """

    def unreached_hosts(voter: int, links: Iterable[ImpairedLink]) -> int:
        faults = LinkFault.DOWN | LinkFault.UNSTABLE if voter in demoted else LinkFault.DOWN
        own = [link for link in links if voter in link.ends and (voter in demoted or demoted.isdisjoint(link.ends))]
        return len(_host_pairs(own, faults, hosts))

    reporting = table.reporting_brokers()
    reported = [link for link in table.reported() if link.target in reporting]
    unreached = {
        voter: unreached_hosts(voter, reported)
        for voter in sorted(voters)
        if voter != controller and voter in reporting and voter not in demoted
    }
    best = min(unreached, key=unreached.__getitem__, default=None)
    return best if best is not None and unreached[best] < unreached_hosts(controller, table.impaired()) else None


def _host_pairs(links: Iterable[ImpairedLink], faults: LinkFault, hosts: Mapping[int, str]) -> set[frozenset[str]]:
    """Returns the pairs of different hosts that have a link with one of these faults."""
    pairs = {
        frozenset(hosts[broker] for broker in link.ends)
        for link in links
        if link.fault & faults and link.source in hosts and link.target in hosts
    }
    return {pair for pair in pairs if len(pair) == 2}
