"""The impaired network links between brokers, and their description for alerts and the doctor."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.diagnosis import brokers_named, some_names
from sprawl.base.contract.units import moment

NETWORK_ROUTE: Final = "/v1/network"


class NetworkLinkState(StrEnum):
    """The worst state comes first."""

    DOWN = "down"
    UNSTABLE = "unstable"
    NO_NEW_CONNECTIONS = "no-new-connections"


class NetworkLink(Struct, frozen=True):
    """The path of one broker's requests to another, while both are running."""

    source: Annotated[int, "The broker that sends the requests."]
    target: int
    source_host: str
    target_host: str
    state: Annotated[
        NetworkLinkState,
        "`down`: probes fail. `unstable`: they stall repeatedly. `no-new-connections`: only established ones work.",
    ]
    stalled_seconds: Annotated[float, "Time for which probes have stalled in the last minute."]
    since: Annotated[int, "Start of the trouble, in milliseconds since 1970."]


class NetworkHealth(Struct, frozen=True):
    """One broker's table of impaired links. A link that is not listed has no known fault."""

    node: Annotated[int, "The broker whose table this is."]
    links: list[NetworkLink]
    demoted: Annotated[list[int], "Brokers that have handed over their partitions because of an unstable network."]
    unreported: Annotated[list[int], "Brokers whose links are unknown, because they are offline or isolated."]
    omitted: Annotated[int, "Number of further links with trouble, which did not fit into the gossip digests."]

    @property
    def caveat(self) -> str:
        """Returns what the table lacks, or an empty string if it is complete."""
        unreported = self.unreported and f"No report from {brokers_named(self.unreported)}."
        omitted = self.omitted and f"{self.omitted:,} more links are not listed."
        return " ".join(text for text in (unreported, omitted) if text)

    def problems(self) -> Iterator[NetworkProblem]:
        """Groups the links by the host that explains most of them, the worst state first."""
        for state in NetworkLinkState:
            links = [link for link in self.links if link.state is state]
            while links:
                pairs = {frozenset((link.source_host, link.target_host)) for link in links}
                counts = Counter(host for pair in pairs for host in pair)
                demoted = {host for link in links for broker, host in _ends(link) if broker in self.demoted}
                host = max(sorted(counts), key=lambda host: (counts[host], host in demoted))
                own = [link for link in links if host in (link.source_host, link.target_host)]
                yield _problem(own, host if counts[host] > 1 else None, self.demoted)
                links = [link for link in links if link not in own]


@dataclass(frozen=True, slots=True)
class NetworkProblem:
    state: NetworkLinkState
    brokers: tuple[int, ...]
    """The brokers of the faulty host, or of both ends if the evidence points to no single host."""
    ends: frozenset[int]
    """All brokers that have one of these links."""
    headline: str
    cause: str
    step: str


_TEXTS: Final = {
    NetworkLinkState.DOWN: ("is down", "get no response", "firewalls, routes, the MTU and DNS"),
    NetworkLinkState.UNSTABLE: ("is unstable", "stall repeatedly", "for packet loss, outages and saturation"),
    NetworkLinkState.NO_NEW_CONNECTIONS: (
        "blocks new connections",
        "work only on established connections",
        "firewalls, connection tracking, connection limits and DNS",
    ),
}


def _problem(links: Sequence[NetworkLink], host: str | None, demoted: Sequence[int]) -> NetworkProblem:
    ends = {end for link in links for end in _ends(link)}
    brokers = tuple(sorted(broker for broker, at in ends if host in (None, at)))
    condition, symptom, suspects = _TEXTS[links[0].state]
    hosts = " and ".join(sorted({at for _, at in ends}))
    if host is None:
        headline, where = f"Network link between {brokers_named(brokers)} {condition}", f"the network link of {hosts}"
    else:
        headline, where = f"Network of host {host} {condition}", f"the network of host {host}"

    directions = some_names([f"{link.source} to {link.target}" for link in links], 4)
    since = moment(min(link.since for link in links))
    cause = (
        f"the brokers are running, but requests from broker {directions} {symptom}, since {since:%Y-%m-%d %H:%M} UTC"
    )
    if links[0].state is NetworkLinkState.UNSTABLE:
        cause += f" (up to {max(link.stalled_seconds for link in links):.0f} s in the last minute)"
    if relieved := [broker for broker in brokers if broker in demoted]:
        cause += f". Other replicas lead the partitions of {brokers_named(relieved)} until the network recovers"
    step = f"on {where}, check {suspects}"
    return NetworkProblem(links[0].state, brokers, frozenset(broker for broker, _ in ends), headline, cause, step)


def _ends(link: NetworkLink) -> tuple[tuple[int, str], tuple[int, str]]:
    return (link.source, link.source_host), (link.target, link.target_host)
