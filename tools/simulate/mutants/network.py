"""Bugs of the transport, and of the table of link health."""

from __future__ import annotations

from typing import Any, Final

from tools.simulate.planting import Mutant

_RESOLVER: Final = "sprawl.base.runtime.resolver:HostResolver"
_PROBES: Final = "sprawl.broker.routing.peer_probes:PeerProbes"
_TABLE: Final = "sprawl.cluster.gossip.link_health"
_FEATURE: Final = "sprawl.node.wiring.link_health_feature:LinkHealthFeature"


def _bug(name: str, where: str, old: str, new: str, fault: str, also: Mutant | None = None, **options: Any) -> Mutant:
    world = {"fault": fault, "scope": "host", "victim": "other", "rhythm": (6, 6), "layout": (1,) * 5, "workloads": ()}
    world["earlier_outage"] = False
    return Mutant(name, where, old, new, world=world | options, also=also, story="network")


MUTANTS: Final = (
    _bug(
        "lookup-ends-with-its-caller",
        f"{_RESOLVER}.addresses",
        "shielded(lookup.task)",
        "self._refresh(host)",
        "slow-dns",
        also=Mutant(
            "", f"{_RESOLVER}.addresses", "self._lookups.get(host) or self._start_lookup(host)", "_DnsLookup(None, -1)"
        ),
    ),
    _bug(
        "last-known-address-is-unused",
        f"{_RESOLVER}.addresses",
        "if host in self._answers:",
        "if False:",
        "silent-dns",
        victim="controller",
    ),
    _bug(
        "changed-address-is-not-followed",
        f"{_RESOLVER}._is_current",
        " and _now() - answer.received_at < _CURRENT_SECONDS",
        "",
        "wrong-dns",
    ),
    _bug("stale-refusal-proves-death", f"{_RESOLVER}.connect", "if not is_confirmed:", "if False:", "silent-dns"),
    _bug(
        "probe-needs-a-new-connection",
        f"{_PROBES}._tick",
        "due[:_MAX_IDLE_PROBES_PER_TICK]",
        "()",
        "no-new-connections",
        also=Mutant("", f"{_PROBES}._probe", "if could_not_connect and", "if False and"),
    ),
    _bug(
        "failed-connection-closes-working-ones",
        f"{_PROBES}._check_new_connections",
        "self.stalls.connection_failed(broker, started_at)",
        "peers.drop(broker)",
        "no-new-connections",
    ),
    _bug(
        "transfer-times-out-on-its-duration",
        "sprawl.base.wire.client:_ClientProtocol._abort_if_overdue",
        "self._extend_deadlines()",
        "pass",
        "narrow",
    ),
    _bug(
        "choked-leader-is-not-probed",
        f"{_PROBES}.suspect",
        "if broker not in",
        "if False and broker not in",
        "choked",
        scope="link",
    ),
    _bug(
        "stalls-are-forgotten",
        "sprawl.cluster.gossip.link_stalls:LinkStalls.probe_answered",
        "link.stalls.append((now, seconds))",
        "pass",
        "outages",
    ),
    *(
        _bug(
            f"{fault}-look-like-a-network-fault",
            "sprawl.cluster.gossip.link_stalls:LinkStalls.probe_answered",
            " + _ITERATIONS_PER_PROBE * longest_pause",
            "",
            fault,
        )
        for fault in ("pauses", "restarts", "overloads")
    ),
    _bug(
        "healthy-host-is-demoted",
        f"{_TABLE}:_host_that_explains",
        "return host if",
        "return min(others) if",
        "outages",
    ),
    _bug(
        "host-is-demoted-although-all-links-are-bad",
        f"{_TABLE}:_host_that_explains",
        " if most > unexplained and 2 * unexplained < comb(len(others), 2) else None",
        "",
        "outages-everywhere",
        also=Mutant("", f"{_TABLE}:_host_that_explains", " or len(implicated) > 1", ""),
    ),
    _bug(
        "single-link-demotes-an-end",
        f"{_TABLE}:_host_that_explains",
        "most < _MIN_WITNESSES or len(implicated) > 1",
        "not implicated",
        "outages",
        scope="link",
    ),
    _bug(
        "demoted-host-never-rejoins-an-isr",
        "sprawl.broker.partitions.isr_keeper:IsrKeeper._eligible",
        " and not replica.needs(broker)",
        "",
        "stop-during-demotion",
    ),
    _bug(
        "unstable-host-returns-without-probation",
        f"{_TABLE}:HostDemotion.update",
        "now - self._healthy_since >= max(map(self._probation.seconds, demoted))",
        "True",
        "outages",
    ),
    _bug(
        "unstable-host-never-returns",
        f"{_TABLE}:HostDemotion.update",
        "frozenset() if has_recovered else ",
        "",
        "outages",
    ),
    _bug(
        "demotion-ignores-its-switch",
        f"{_FEATURE}._record_demotions",
        "node.present().sprawl_network_demotion_enable",
        "True",
        "outages",
        is_enabled=False,
    ),
    _bug(
        "cut-off-controller-stays",
        f"{_TABLE}:better_controller",
        "return best if",
        "return None if",
        "controller-cut",
    ),
    _bug(
        "controller-resigns-without-a-comparison",
        f"{_TABLE}:better_controller",
        "unreached[best] < unreached_hosts",
        "0 < unreached_hosts",
        "udp-only",
    ),
)
