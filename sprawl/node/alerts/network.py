"""Alerts about the network between brokers, and about DNS."""

from __future__ import annotations

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.brokers import one_of
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode


@AlertKind(
    "SprawlNetworkCut",
    Level.CRITICAL,
    headline="Broker {name} is cut off from other brokers",
    expr="sprawl_broker_cut_off > 0",
    summary="Broker $broker cannot exchange data with other brokers. Check firewalls, routes and the MTU.",
    check=DoctorCheck.BROKERS,
)
def network_cut(watch: WatchedNode) -> Conditions:
    """Two brokers can reach the controller but not each other, or the network drops large packets between them. One
    of the two has handed over the partitions that it led, and partitions may have fewer in-sync replicas. A restart
    does not help. Check firewalls and routes in both directions, and test the MTU with `ping -M do -s 1472
    OTHER_HOST`. Once the network is repaired, the broker that handed over its partitions rejoins automatically
    ([rules](inside/replication.md#broken-networks))."""
    cuts = watch.services.network.cuts
    for broker in sorted(cuts.cut_off):
        cause = f"broker {broker} is running, but cannot exchange data with {one_of(cuts.others(broker))}"
        cause += ", so other replicas lead its partitions"
        step = "check firewalls, routes and the MTU between their hosts"
        yield ActiveCondition(Subject.broker(broker), broker, cause, step)


@AlertKind(
    "SprawlNetworkImpaired",
    Level.WARNING,
    headline="Network of broker {name} is impaired",
    expr="sprawl_network_link_impaired > 0",
    summary="The network link from broker $source to broker $target is $state. See sprawl-admin broker network.",
    check=DoctorCheck.BROKERS,
)
def network_impaired(watch: WatchedNode) -> Conditions:
    """Requests between running brokers fail, stall repeatedly, or work only on established connections. The alert
    names the host that explains most of these links, or both ends of a single link. A restart does not help.

    ```sh
    sprawl-admin broker network
    ```

    Check firewalls, routes, packet loss and the connection-tracking table. If `SprawlDnsSlow` fires too, repair DNS
    first. A host with an unstable network [hands over its partitions](cluster.md#bad-networks), and gets them back by
    itself.
    """
    services = watch.services
    if not services.quorum.leading:
        return
    reported: set[int] = set()
    for problem in services.link_health.health().problems():
        if (broker := problem.brokers[0]) not in reported:
            reported.add(broker)
            command = "sprawl-admin broker network"
            yield ActiveCondition(
                Subject.broker(broker), broker, problem.cause, problem.step, command, headline=problem.headline
            )


@AlertKind(
    "SprawlDnsSlow",
    Level.WARNING,
    headline="DNS is slow",
    expr="sprawl_dns_slow_lookup_seconds >= 0",
    summary="DNS lookups on $instance are slow or fail. Check the name servers in its /etc/resolv.conf.",
)
def dns_slow(watch: WatchedNode) -> Conditions:
    """In the last two minutes, the lookup of a host name took a second or more, or no name server answered. The broker
    uses the last known addresses meanwhile. It follows a changed address late, and a killed broker may keep its
    partitions until its session expires. A delay of 5 s usually means that the first name server in `/etc/resolv.conf`
    is down."""
    if lookup := watch.services.runtime.network.resolver.slowest_lookup():
        outcome = "failed after" if lookup.has_failed else "took"
        cause = f"the DNS lookup of {lookup.host} {outcome} {lookup.seconds:.1f} s, so its last known address is used"
        yield ActiveCondition(THIS_NODE, lookup.seconds, cause, "check the name servers in /etc/resolv.conf")
