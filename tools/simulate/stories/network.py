"""One fault that lasts, in a cluster of five brokers or more with default timeouts.

- Partitions and coordinators are available from 30 s on (`tools/history/availability.py`).
- At most one host is demoted, and only the faulty one. None is demoted for one link, or if all links are faulty.
- Pauses, overload, restarts and distance demote no broker, and make no controller resign.
- After the repair, all brokers are restored and in sync.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Final

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.loads import DISK
from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.gossip.digest import LinkFault
from sprawl.cluster.gossip.probation import FIRST_PROBATION, LONGEST_PROBATION
from sprawl.cluster.metadata.image import MetadataImage
from tools.history.availability import RECOVERY_SECONDS
from tools.history.availability_probes import TOPIC, AvailabilityProbes
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of
from tools.simulate.links import names_of
from tools.simulate.machines import MachineLayout, members_by, until_spread
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings
from tools.simulated_runtime.fabric import Bottleneck, Link

log = logging.getLogger(__name__)

Host = Sequence[SimulatedMember]
"""The brokers of one host."""

_LAYOUTS: Final = ((1,) * 5, (1,) * 5, (2, 2, 1), (2, 2, 2), (2, 1, 1, 1))
_FAULT_SECONDS: Final = 60.0
_SESSION_SECONDS: Final = 9.0
_MAX_ELECTIONS: Final = 2


class NetworkStory(Story):
    """Injects one lasting network fault.

    The options `fault`, `scope` ("host" or "link") and `victim` ("controller" or "other") select it.
    """

    name = "network"

    def build(self) -> ClientStage:
        choices = self.choices
        rng = self._rng = choices.rng("network")
        self._faults: dict[str, Callable[[], Awaitable[None]]] = {
            "slow-dns": self._slow_dns,
            "silent-dns": self._silent_dns,
            "wrong-dns": self._wrong_dns,
            "no-new-connections": self._block_new_connections,
            "narrow": self._catch_up_on_narrow_link,
            "choked": self._choke,
            "loss": self._lose_packets,
            "outages": self._repeat_outages,
            "outages-of-two-hosts": self._repeat_outages_of_two_hosts,
            "outages-beside-a-stopped-host": self._repeat_outages_beside_a_stopped_host,
            "stop-during-demotion": partial(self._end_host_during_demotion, is_crash=False),
            "crash-during-demotion": partial(self._end_host_during_demotion, is_crash=True),
            "outages-everywhere": self._repeat_outages_everywhere,
            "cut": self._cut,
            "udp-only": self._block_tcp,
            "controller-cut": self._cut_controller_from_two_hosts,
            "pauses": self._repeat_pauses,
            "overloads": self._overload,
            "restarts": self._repeat_restarts,
        }
        self._fault = choices.option("fault", rng.choice([*self._faults, "outages", "loss"]))
        self._scope = choices.option("scope", rng.choice(["host", "link"]))
        self._victim_role = choices.option("victim", rng.choice(["controller", "other"]))
        self._outage_seconds, self._uptime_seconds = choices.option("rhythm", rng.choice([(6, 6), (4, 8), (7, 3)]))
        layout = MachineLayout(tuple(choices.option("layout", rng.choice(_LAYOUTS))))
        self.simulation.links.default.latency = choices.option("latency", rng.choice([0.0003, 0.0003, 0.003, 0.03]))
        self.simulation.network.has_dns = True
        has_earlier_outage = self._fault == "outages" and choices.rng("earlier outage").random() < 0.3
        self._has_earlier_outage = choices.option("earlier_outage", has_earlier_outage)

        self._is_available = True
        """False for a fault that leaves too few brokers which reach each other."""
        self._recovery_seconds = RECOVERY_SECONDS
        self._faulty_hosts: list[Host] = []
        """The hosts that may be demoted."""
        self._demoted: frozenset[int] = frozenset()
        self._problems: list[str] = []
        self._image_offset = -1

        pace = ClientPace(records=2.0, polls=2.0, commits=4.0, beats=3.0)
        self._is_enabled = choices.option("is_enabled", True)
        """False turns the demotions off, for a comparison."""
        switch = {"sprawl.network.demotion.enable": str(self._is_enabled).lower()}
        settings = streams_settings(pace) | {"min.insync.replicas": "2"} | switch

        fixed = ["replica.fetch.max.bytes"] if self._fault == "narrow" else []  # small fetches would not time out

        def settings_of(node: int) -> dict[str, str]:
            return choices.start_settings(node, fixed=fixed) | layout.settings_of(node)

        cluster = self._cluster = SimulatedCluster(
            self.simulation, sum(layout.sizes), settings, settings_of=settings_of
        )
        stage = ClientStage(cluster, names_of(cluster), pace, choices, grace=_SESSION_SECONDS)
        self._probes = AvailabilityProbes(stage.runtime, stage.names, len(cluster.members))
        self._availability = self._probes.availability
        check_image = cluster.on_image
        cluster.on_image = lambda image: (check_image(image), self._check_demotions(image))[0]
        return stage

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        return [*drawn, "stale-answers"]

    async def begin(self) -> None:
        self._cluster.start()
        self.spawn(self._watch())
        await self.stage.create(TOPIC, len(self._cluster.members), settings={})
        await self._probes.create_offsets_topic()

    async def play(self, workloads: RunningWorkloads) -> None:
        await until_spread(self._cluster, self.stage.invariants)
        probing = self.spawn(self._probes.run())
        await asyncio.sleep(3)
        self._choose_hosts()
        if self._has_earlier_outage:
            await self._isolate_peer_once()

        log.info("fault: %s of a %s, at %s and %s", self._fault, self._scope, _ids(self._victim), _ids(self._peer))
        self.done[self._fault] += 1
        self._started_at, self._first_epoch = self._now(), self._image().epoch
        fault = self.spawn(self._faults[self._fault]())
        while (left := self._started_at + _FAULT_SECONDS - self._now()) > 0:
            await asyncio.sleep(left)
        await cancel_all([fault, probing])
        self._check_availability()

        self._repair()
        await workloads.calm_down()
        await self._until_restored()

    def _choose_hosts(self) -> None:
        hosts: list[Host] = list(members_by(self._cluster, "sprawl.host").values())
        self._rng.shuffle(hosts)
        controller_host = next(host for host in hosts if self._image().controller_id in _ids(host))
        others = [host for host in hosts if host is not controller_host]
        self._controller_host = controller_host
        self._victim = controller_host if self._victim_role == "controller" else others[0]
        self._other_hosts = [host for host in hosts if host is not self._victim]
        self._peer = self._other_hosts[0]

    # -- faults of DNS and of new connections -------------------------------------------------------------------------

    async def _slow_dns(self) -> None:
        """Makes each lookup take 5 s, as when the first name server is silent, and restarts a host."""
        for member in self._cluster.members.values():
            self.simulation.network.name_server_of(member.name).delay = 5.0
        for member in self._victim:
            member.kill()

        await asyncio.sleep(10)
        for member in self._victim:
            member.start()
        await self._check_healthy_at_end("a restarted broker does not rejoin")

    async def _silent_dns(self) -> None:
        """Makes each DNS lookup fail, and kills a host, so that refused connections cannot reveal its death."""
        for member in self._cluster.members.values():
            name_server = self.simulation.network.name_server_of(member.name)
            name_server.delay, name_server.is_silent = 10.0, True
        await asyncio.sleep(2)
        for member in self._victim:
            member.kill()

        await asyncio.sleep(_SESSION_SECONDS - 2)
        fenced = [broker for broker in _ids(self._victim) if self._image().brokers[broker].fenced]
        assert not fenced, f"brokers {fenced} were declared dead after a refusal at an unconfirmed address"

    async def _wrong_dns(self) -> None:
        """Gives a host's names a wrong address for a while. Its peers must then follow the correction."""
        network = self.simulation.network
        for member in self._victim:
            network.wrong_addresses[member.name] = self.simulation.driver.address
            for other in self._cluster.members.values():
                network.reset_connections(member.name, other.name)
        for member in self._peer:
            member.restart()  # so that it knows only the wrong address
        self._faulty_hosts = [self._victim]
        await asyncio.sleep(5)
        network.wrong_addresses.clear()
        await self._check_healthy_at_end("the corrected address is not used")

    async def _block_new_connections(self) -> None:
        """Blocks new connections, and makes each broker need one, as the doctor does. No request may stall."""
        self._recovery_seconds = 0.0
        for link in self._all_links() if self._scope == "host" else self._faulty_links():
            link.syn_blocked = True
        await asyncio.sleep(5)
        for member in self._cluster.members.values():
            await member.machine.run(services_of(member).metadata.calls.ask(DISK, NoQuery()))

    # -- narrow links -----------------------------------------------------------------------------------------------

    async def _catch_up_on_narrow_link(self) -> None:
        """Restarts a host whose backlog takes longer to fetch than a request's timeout.

        Probes may queue behind the backlog for so long that the host is demoted. It must still fetch the backlog.
        """
        await asyncio.gather(*(member.stop() for member in self._victim))
        self._probes.record_bytes = dict.fromkeys(range(len(self._cluster.members)), 200_000)
        await asyncio.sleep(6)
        self._probes.record_bytes = {}
        self._limit(self._links([*itertools.chain(*self._other_hosts)], self._victim), bytes_per_second=300_000)
        backlog_ends = _log_ends([*itertools.chain(*self._other_hosts)])
        self._faulty_hosts = [self._victim]
        for member in self._victim:
            member.start()

        await asyncio.sleep(self._started_at + _FAULT_SECONDS - 1 - self._now())
        for index, end in _log_ends(self._victim).items():
            assert end >= backlog_ends[index], f"no progress on a narrow link: {TOPIC}-{index} ends at {end}"
        if not self._demoted:
            await self._check_healthy_at_end("no progress on a narrow link")

    async def _choke(self) -> None:
        """Limits what a host sends to 200 kbit/s, which is less than its partitions receive.

        With the scope "link", its heartbeats still reach the controller in time.
        """
        targets = [host for host in self._other_hosts if self._scope == "host" or host is not self._controller_host]
        self._faulty_hosts = [self._victim] if len(targets) > 1 else []
        self._is_available = len(targets) > 1
        led = [part.index for part in self._image().topics[TOPIC].partitions if part.leader in _ids(self._victim)]
        self._probes.record_bytes = dict.fromkeys(led, 80_000)
        self._limit(self._links(self._victim, [*itertools.chain(*targets)]), bytes_per_second=25_000)

    def _limit(self, links: Sequence[Link], bytes_per_second: float) -> None:
        bottleneck = Bottleneck(bytes_per_second)
        for link in links:
            link.bottleneck = bottleneck

    # -- packet loss and outages --------------------------------------------------------------------------------------

    async def _lose_packets(self) -> None:
        for link in self._faulty_links():
            link.packet_loss = link.udp_loss = 0.2
        self._expect_demotion_unless_one_link()

    def _expect_demotion_unless_one_link(self) -> None:
        """The partitions that use a single unstable link keep stalling, because neither end is proven to be faulty."""
        self._is_available = self._scope == "host"
        self._faulty_hosts = [self._victim] if self._scope == "host" else []

    async def _isolate_peer_once(self) -> None:
        """Leaves one long stall on the links of a healthy host, which must not be blamed for the next fault."""
        self._started_at = self._now()
        links = self._both_ways(self._peer, list(self._cluster.members.values()))
        _set_blocked(links, True)
        await asyncio.sleep(35)
        _set_blocked(links, False)
        await asyncio.sleep(18)

    async def _cut(self) -> None:
        _set_blocked(self._faulty_links(), True)

    async def _block_tcp(self) -> None:
        """Cuts a host off from all others, although gossip still finds it alive. No voter is a better controller."""
        for link in self._both_ways(self._victim, [*itertools.chain(*self._other_hosts)]):
            link.tcp_blocked = True

    async def _cut_controller_from_two_hosts(self) -> None:
        """Cuts the controller off from the two hosts with the fewest voters."""
        voters = set(services_of(self._cluster.members[self._image().controller_id]).quorum.voters.ids)
        others = [host for host in (self._victim, *self._other_hosts) if host is not self._controller_host]
        others.sort(key=lambda host: len(voters.intersection(_ids(host))))
        _set_blocked(self._both_ways(self._controller_host, [*others[0], *others[1]]), True)

    async def _repeat_outages(self) -> None:
        self._expect_demotion_unless_one_link()
        await self._flap(self._faulty_links())

    async def _repeat_outages_beside_a_stopped_host(self) -> None:
        self._is_available = False
        self._faulty_hosts = [self._victim] if len(self._other_hosts) > 2 else []
        await asyncio.gather(*(member.stop() for member in self._peer))
        await self._flap(self._both_ways(self._victim, list(self._cluster.members.values())))

    async def _end_host_during_demotion(self, *, is_crash: bool) -> None:
        """Ends the outages with the demotion, and stops another host. The demoted one must replace it in the ISRs."""
        self._faulty_hosts = [self._victim]
        links = self._both_ways(self._victim, list(self._cluster.members.values()))
        flapping = self.spawn(self._flap(links))
        try:
            while not self._demoted:
                await asyncio.sleep(0.5)
        finally:
            await cancel_all([flapping])
        _set_blocked(links, False)
        self._recovery_seconds += self._now() - self._started_at
        await asyncio.sleep(3)

        self.done["end of a host during a demotion"] += 1
        if is_crash:
            for member in self._peer:
                member.kill()
        else:
            await asyncio.gather(*(member.stop() for member in self._peer))

    async def _repeat_outages_of_two_hosts(self) -> None:
        self._is_available = False
        self._faulty_hosts = [self._victim, self._peer]
        everyone = list(self._cluster.members.values())
        await self._flap(self._both_ways(self._victim, everyone) + self._both_ways(self._peer, everyone))

    async def _repeat_outages_everywhere(self) -> None:
        self._is_available = False
        await self._flap(self._all_links())

    async def _flap(self, links: Sequence[Link]) -> None:
        while True:
            _set_blocked(links, True)
            await asyncio.sleep(self._outage_seconds)
            _set_blocked(links, False)
            await asyncio.sleep(self._uptime_seconds)

    # -- faults that are not the network's ----------------------------------------------------------------------------

    async def _repeat_pauses(self) -> None:
        self._is_available = False
        while True:
            for member in self._victim:
                member.machine.pause()
            await asyncio.sleep(self._outage_seconds)
            for member in self._victim:
                member.machine.resume()
            await asyncio.sleep(self._uptime_seconds)

    async def _overload(self) -> None:
        self._is_available = False
        while True:
            seconds = self._rng.choice([0.3, 0.7, 1.5])
            for member in self._victim:
                member.machine.stall(seconds)
            await asyncio.sleep(seconds + self._rng.uniform(0.01, 0.1))

    async def _repeat_restarts(self) -> None:
        while True:
            for member in self._victim:
                member.kill()
            await asyncio.sleep(self._outage_seconds)
            for member in self._victim:
                member.start()
            await asyncio.sleep(self._uptime_seconds)

    def _repair(self) -> None:
        self.simulation.links.heal()
        for link in self.simulation.links.all():
            link.bottleneck = None
        for member in self._cluster.members.values():
            name_server = self.simulation.network.name_server_of(member.name)
            name_server.delay, name_server.is_silent = 0.0, False
            if member.up:
                member.machine.resume()
            else:
                member.restart()

    # -- links ------------------------------------------------------------------------------------------------------

    def _faulty_links(self) -> list[Link]:
        others = [*itertools.chain(*self._other_hosts)] if self._scope == "host" else self._peer
        return self._both_ways(self._victim, others)

    def _all_links(self) -> list[Link]:
        everyone = list(self._cluster.members.values())
        return self._links(everyone, everyone)

    def _both_ways(self, first: Host, second: Host) -> list[Link]:
        return self._links(first, second) + self._links(second, first)

    def _links(self, sources: Host, targets: Host) -> list[Link]:
        """Returns the links from some brokers to others, except those within a host."""
        return [
            self.simulation.links.between(source.name, target.name)
            for source, target in itertools.product(sources, targets)
            if source.config["sprawl.host"] != target.config["sprawl.host"]
        ]

    # -- checks -----------------------------------------------------------------------------------------------------

    async def _watch(self) -> None:
        while True:
            self.stage.invariants.poll()
            assert not self._problems, self._problems[0]
            await asyncio.sleep(0.5)

    async def _check_healthy_at_end(self, failure: str) -> None:
        await asyncio.sleep(self._started_at + _FAULT_SECONDS - 1 - self._now())
        assert not (problem := self.stage.invariants.unhealthy_reason()), f"{failure}: {problem}"
        links = services_of(self._cluster.members[self._image().controller_id]).link_health.table.impaired()
        assert not (down := [link.ends for link in links if LinkFault.DOWN in link.fault]), (
            f"{failure}: {down} are down"
        )

    def _check_availability(self) -> None:
        end = self._started_at + _FAULT_SECONDS
        all_stalls = self._availability.stalls(self._started_at, end)
        log.info("stalls: %s", "; ".join(map(str, all_stalls)))
        self.done["stalled second"] += round(sum(stall.end - stall.start for stall in all_stalls))
        stalls = self._availability.violations(self._started_at, end, self._recovery_seconds)
        assert not (stalls and self._is_available and self._is_enabled), (
            f"{self._fault}: {stalls[0]}, and {len(stalls) - 1} more stalls"
        )

        elections = self._image().epoch - self._first_epoch
        is_steady = self._fault in ("cut", "controller-cut")
        assert not is_steady or elections <= _MAX_ELECTIONS, f"{self._fault}: {elections} controller elections"
        is_controller_healthy = (
            self._fault in ("pauses", "overloads", "restarts", "udp-only") and self._victim_role == "other"
        )
        assert not (is_controller_healthy and elections), f"{self._fault} of another broker replaced the controller"

    def _check_demotions(self, image: MetadataImage) -> None:
        if image.offset <= self._image_offset:
            return
        self._image_offset = image.offset
        demoted, now = demoted_brokers(image), self._now()
        if demoted and not (self._is_enabled and any(demoted <= set(_ids(host)) for host in self._faulty_hosts)):
            self._problems.append(f"{self._fault}: brokers {sorted(demoted)} are demoted, but are not one faulty host")
        before, self._demoted = self._demoted, demoted
        for broker in demoted - before:
            self.done["demotion"] += 1
            log.info("broker %d is demoted after %.0f s", broker, now - self._started_at)
        for broker in before - demoted:
            if self._fault == "outages" and now < self._started_at + _FAULT_SECONDS + 2 * FIRST_PROBATION:
                self._problems.append(f"broker {broker} was restored before its stalls and its probation had passed")
        for partition in image.topics[TOPIC].partitions if demoted else ():
            if len(partition.isr) < 2 and self._fault == "outages" and self._outage_seconds < 7:
                self._problems.append(f"the ISR of {TOPIC}-{partition.index} is {partition.isr}")

    async def _until_restored(self) -> None:
        deadline = self._now() + LONGEST_PROBATION
        while self._demoted:
            assert self._now() < deadline, f"brokers {sorted(self._demoted)} stay demoted after the repair"
            await asyncio.sleep(1)
        await until_spread(self._cluster, self.stage.invariants)

    def _image(self) -> MetadataImage:
        image = self.stage.invariants.newest_image()
        assert image is not None, "the cluster has started"
        return image

    def _now(self) -> float:
        return self.stage.runtime.clock.monotonic()


def _ids(host: Host) -> list[int]:
    return [member.node_id for member in host]


def _log_ends(members: Sequence[SimulatedMember]) -> dict[int, int]:
    """Returns the lowest log end offset of each partition of the probes' topic that these brokers have."""
    ends: dict[int, int] = {}
    for member in members:
        services = services_of(member)
        for state in services.image().topics[TOPIC].partitions:
            if (partition := services.records.partitions.find(TOPIC, state.index)) is not None:
                end = partition.log.log_end_offset
                ends[state.index] = min(end, ends.get(state.index, end))
    return ends


def _set_blocked(links: Sequence[Link], is_blocked: bool) -> None:
    for link in links:
        link.tcp_blocked = link.udp_blocked = is_blocked
