"""Brokers get wrong, empty, unshared and versioned stores at any moment. The operator resets or reclaims the bucket.

Besides the usual checks, a broker with the right store must never be rejected, and no other store may be adopted.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Any, Final, cast

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.base.contract.buckets import BucketChange, BucketOrder, Region
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.security.access import NODE, Principal
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.cluster.metadata.buckets import bucket_binding
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.catalog.segments import LOG, object_name
from sprawl.tiers.objects.contract import Backend
from sprawl.tiers.objects.errors import ForeignBucket, StoreUnavailable
from sprawl.tiers.objects.marker import MARKER, Marker
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.service import TierService
from sprawl_protocol.errors import ApiError
from tools.history.ledger import HistoryError
from tools.simulate.cluster import CLUSTER_ID, DIRECTORY, SimulatedMember, services_of
from tools.simulate.link_incidents import eventually
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.operators.applications import INVOICES, LEDGER, ORDERS
from tools.simulate.operators.mistakes import ARCHIVE, fill_archive, until_backed_up, until_in_sync
from tools.simulate.operators.repairs import restore_all
from tools.simulate.operators.world import OperatorBuckets, OperatorStory, OperatorWorld, Step
from tools.simulate.reading import read_log, write_one
from tools.simulate.tier import SETTINGS, TOPIC_SETTINGS

_OUTAGE_SECONDS: Final = 1.1
"""A remote store is replaced only with an outage, whereas a directory is replaced between any two requests."""
_DETECTION_SECONDS: Final = 20.0
_IN_FLIGHT_SECONDS: Final = 12.0
"""Time for which a check may continue after its last response from a wrong store."""
_UPLOAD_TIMEOUT_SECONDS: Final = 20.0
_ON_DISK_MS: Final = 40_000
_OWN_TOPICS: Final = (ARCHIVE, INVOICES, LEDGER, ORDERS)


class MountedBuckets(OperatorBuckets):
    """Gives each machine the bucket, or another store that is mounted in its place."""

    def __init__(self, now: Callable[[], float], *, is_directory: bool) -> None:
        super().__init__()
        self.mounts: dict[str, Bucket] = {}
        """The stores that are mounted in place of the bucket, by machine."""
        self.misled_at: dict[str, float] = {}
        """When each machine last got a response from another store."""
        self.now = now
        self._is_directory = is_directory
        self._outage_until: dict[str, float] = {}
        self._upload_events: dict[str, asyncio.Event] = {}

    async def until_upload(self, machine: str) -> None:
        """Returns just before the machine's next segment reaches its store, or after a timeout."""
        self._upload_events[machine] = asyncio.Event()
        await wait_for_event(self._upload_events[machine], _UPLOAD_TIMEOUT_SECONDS)

    def mount(self, machine: str, store: Bucket) -> None:
        self.mounts[machine] = store
        if not self._is_directory:
            self._outage_until[machine] = self.now() + _OUTAGE_SECONDS

    def backend(self, runtime: Runtime) -> Backend:
        url = "file:///mnt/bucket" if self._is_directory else SETTINGS["sprawl.tier.url"]
        return cast(Backend, _MountPoint(self, runtime, url))

    async def request(self, runtime: Runtime, method: str, *arguments: object) -> object:
        machine = runtime.boot_id.rpartition("-")[0]
        if method == "put" and str(arguments[0]).endswith(LOG) and machine in self._upload_events:
            self._upload_events.pop(machine).set()
            await asyncio.sleep(0.001)  # the waiting task runs first
        if self.now() < self._outage_until.get(machine, 0):
            raise StoreUnavailable("connection refused", outcome_unknown=False)
        store = self.mounts.get(machine, self.bucket)
        try:
            return await getattr(self.faulty(store, runtime), method)(*arguments)
        finally:
            if store is not self.bucket:
                self.misled_at[machine] = self.now()


class _MountPoint:
    """A backend that resolves the mount anew for each request."""

    parts_at_once: Final = 4

    def __init__(self, buckets: MountedBuckets, runtime: Runtime, url: str) -> None:
        self.url = url
        self._buckets = buckets
        self._runtime = runtime

    async def close(self) -> None:
        return None

    def __getattr__(self, method: str) -> Callable[..., Awaitable[object]]:
        if not hasattr(InMemory, method):
            raise AttributeError(method)
        return lambda *arguments: self._buckets.request(self._runtime, method, *arguments)


class BucketStory(OperatorWorld):
    name = "bucket"
    turns = 3
    tier: MountedBuckets

    def draw(self, rng: random.Random) -> OperatorStory:
        steps = {step.__name__: step for step in (swap_stores, start_over, restore_as_drill)}
        step = steps[self.choices.option("step", rng.choice([*steps, "swap_stores", "swap_stores"]))]
        nodes = rng.choice([1, 3, 3])
        self._is_directory = self.choices.chance("is_directory", 0.6)
        self.swaps_during_uploads = self.choices.chance("swaps_during_uploads", 0.3)
        self._starts_unshared = self.choices.chance("starts_unshared", 0.3) and nodes > 1
        self._wrong_kinds = self.choices.option("wrong_stores", ["empty", "empty", "unshared", "foreign"])
        self._wrong_stores: list[tuple[Bucket, dict[str, Any]]] = []
        self.is_taken = False
        """True while a restore has claimed the bucket, so that brokers must reject it."""
        later: tuple[Step, ...] = (_restore_from_bucket,) * self.choices.chance("restores", 0.3)
        if step is start_over:  # only its own topic may lose records
            self.topic_settings = {**TOPIC_SETTINGS, "local.retention.bytes": "-1"}
        return OperatorStory(
            (step, *later),
            nodes=nodes,
            replicas=nodes,
            min_isr=min(nodes, 2),
            tiered=True,
            diskless=[topic for topic in (INVOICES, LEDGER) if step is not start_over and rng.random() < 0.35],
            second_region=step is not start_over and rng.random() < 0.2,
            fault_pause=rng.choice([4.0, 15.0]),
        )

    def new_buckets(self) -> OperatorBuckets:
        return MountedBuckets(lambda: self.simulation.now, is_directory=self._is_directory)

    async def begin(self) -> None:
        if self._starts_unshared:
            self.tier.mounts = {member.name: Bucket(member.name) for member in self.members}
            self.spawn(self._share_first_claim())
        else:
            self.spawn(self._watch_rejections())
        self.spawn(self._switch_versioning(random.Random(self.rng.random())))
        await super().begin()

    async def finish(self) -> None:
        for store, before in self._wrong_stores:
            if store.objects.get(MARKER) != before.get(MARKER) or before.items() - store.objects.items():
                raise HistoryError(f"a broker has adopted or changed the {store.name} store")

    async def wrong_store(self) -> Bucket:
        kind = self.rng.choice(self._wrong_kinds)
        store, runtime = Bucket(kind), self.stage.runtime
        if kind != "empty":
            marker = Marker(CLUSTER_ID if kind == "unshared" else "another-cluster", 0, bucket_id="0" * 32)
            await ObjectStore(InMemory(store, runtime), runtime).put(MARKER, marker.pack())
        self._wrong_stores.append((store, dict(store.objects)))
        self.done[f"{kind} store"] += 1
        return store

    async def until_all_have_bucket(self) -> None:
        await self.until("all brokers use the bucket", lambda: all(_uses_store(member) for member in self.members))

    async def _share_first_claim(self) -> None:
        """Starts each machine with its own store, and then shares the one that the cluster binds to."""
        tier = self.tier
        await self.until("the cluster is bound", lambda: self.image and bucket_binding(self.image, Region.FIRST))
        assert self.image is not None, "it has the binding"
        binding = bucket_binding(self.image, Region.FIRST)
        assert binding is not None, "it was just there"
        (winner,) = (store for store in tier.mounts.values() if _id_of(store) == binding.id)
        tier.bucket = winner
        self.judge.replace_bucket(winner)
        await asyncio.sleep(3)
        if users := [member.name for member in self.members if _uses_store(member) and member.name != winner.name]:
            raise HistoryError(f"{users} use a store that the others do not share")
        for member in self.members:
            tier.mount(member.name, winner)
        self.done["unshared start"] += 1
        await self.until_all_have_bucket()
        await self._watch_rejections()

    async def _watch_rejections(self) -> None:
        seen: dict[str, object] = {}
        while True:
            await asyncio.sleep(0.2)
            for member in self.members:
                problem = None if (tier := tier_of(member)) is None else tier.fence.problem
                is_new = isinstance(problem, ForeignBucket) and problem is not seen.get(member.name)
                seen[member.name] = problem
                misled_seconds = self.simulation.now - self.tier.misled_at.get(member.name, -_IN_FLIGHT_SECONDS)
                if is_new and misled_seconds > _IN_FLIGHT_SECONDS and not self.is_taken:
                    raise HistoryError(f"{member.name} has rejected the right store: {problem}")

    async def _switch_versioning(self, rng: random.Random) -> None:
        while True:
            await asyncio.sleep(rng.expovariate(1 / 40))
            self.tier.bucket.versioning = not self.tier.bucket.versioning
            self.done["versioning switched"] += 1


async def swap_stores(world: OperatorWorld) -> None:
    """Temporarily mounts another store on some hosts, either while the broker runs or across a restart."""
    assert isinstance(world, BucketStory), "its step"
    rng = world.rng

    async def swap(member: SimulatedMember) -> None:
        for _ in range(rng.randint(1, 4)):
            await asyncio.sleep(rng.uniform(0, 6))
            store = await world.wrong_store()
            if world.swaps_during_uploads:
                await world.tier.until_upload(member.name)
            world.tier.mount(member.name, store)
            if member.up and not member.held and rng.random() < 0.3:
                member.restart()
            await asyncio.sleep(rng.choice([0.05, 0.5, 3, 12]) * rng.uniform(0.5, 1.5))
            world.tier.mount(member.name, world.tier.bucket)

    await asyncio.gather(*map(swap, rng.sample(world.members, rng.randint(1, len(world.members)))))
    async with world.calm:
        await world.until_all_have_bucket()
        _check_catalogs(world)


async def start_over(world: OperatorWorld) -> None:
    """Loses the bucket, and checks that the disks keep their records, and that a reset loses only what it lists."""
    assert isinstance(world, BucketStory), "its step"
    settings = {"internal.segment.bytes": "300", "local.retention.bytes": "-1", "local.retention.ms": str(_ON_DISK_MS)}
    async with world.calm:
        await fill_archive(world, TOPIC_SETTINGS | settings, age_ms=_ON_DISK_MS * world.rng.choice([0, 2]))
        for _ in range(12):
            await write_one(world.stage, ARCHIVE)
        values = await read_log(world.stage.links(), ARCHIVE)
        await until_backed_up(world)
        await _expect_rejection(world, "still has the cluster's bucket")
        abandoned, world.is_taken = world.tier.bucket, True
        world.tier.bucket = Bucket("new")
        world.judge.replace_bucket(world.tier.bucket)
        for member in world.members:
            world.tier.mount(member.name, world.tier.bucket)
        await world.until(
            "all brokers report that they have no backup",
            lambda: all((tier := tier_of(member)) and tier.backup.no_bucket for member in world.members),
            _DETECTION_SECONDS * 3,
        )
        await until_in_sync(world)
        on_disks, untouched = _local_starts(world.members), dict(abandoned.objects)
    await asyncio.sleep(_ON_DISK_MS / 1000 + 10)
    async with world.calm:
        await until_in_sync(world)
        now_on_disks = _local_starts(world.members)  # a power failure may also bring deleted segments back
        if any(now > before for now, before in zip(now_on_disks, on_disks, strict=True)):
            raise HistoryError(f"segments have left the disks without a bucket: {on_disks} became {now_on_disks}")
        change = await order(world, "reset_bucket")
    await asyncio.sleep(world.rng.uniform(0, 5))  # faults strike the new upload
    async with world.calm:
        await world.until_all_have_bucket()
        world.is_taken = False
        await until_backed_up(world)
        await asyncio.sleep(5)
        (row,) = (row for row in change.partitions if row.topic == ARCHIVE)
        await _check_archive(
            world, {offset: value for offset, value in values.items() if offset >= (row.lost_offsets or 0)}
        )
        if abandoned.objects != untouched:
            raise HistoryError("the abandoned bucket has changed")
    world.done["reset with a loss" if row.lost_offsets else "reset"] += 1


async def restore_as_drill(world: OperatorWorld) -> None:
    """Checks that a restore of a running cluster is rejected, and that it reclaims the bucket after a forced one."""
    assert isinstance(world, BucketStory), "its step"
    machine = world.simulation.node("drill")

    async def drill(*, force: bool) -> None:
        runtime = machine.runtime
        runtime.files.make_dirs(DIRECTORY)
        request = RestoreRequest(DIRECTORY, 1, (), "", accept_loss=True, execute=True, force=force)
        await restore(ObjectStore(InMemory(world.tier.bucket, runtime), runtime), runtime, request)

    async with world.calm:
        await world.until_all_have_bucket()
        await until_backed_up(world)
        with suppress(ClusterRefusedError):
            await machine.run(drill(force=False))
            raise HistoryError("a restore has taken the bucket of a running cluster")
        world.is_taken = True
        await machine.run(drill(force=True))
    await asyncio.sleep(world.rng.uniform(0, 15))
    async with world.calm:
        await order(world, "reclaim_bucket")
        await asyncio.sleep(_IN_FLIGHT_SECONDS)
        await world.until_all_have_bucket()
        world.is_taken = False
    world.done["reclaim"] += 1


async def _restore_from_bucket(world: OperatorWorld) -> None:
    """Restores the cluster, which proves that the bucket is complete despite any writes to other stores."""
    await until_backed_up(world)
    await restore_all(world)


async def order(world: OperatorWorld, action: str) -> BucketChange:
    async def attempt() -> BucketChange:
        try:
            return await _request_bucket_change(world, action)
        except ApiError as problem:
            if problem.code.retriable:  # for example, a broker has just started
                raise ClientError(str(problem)) from problem
            raise

    return await eventually(f"that a broker carries out {action}", attempt)


async def _request_bucket_change(world: OperatorWorld, action: str) -> BucketChange:
    await world.until("all brokers are ready", lambda: all(member.ready for member in world.members))
    member = world.rng.choice(world.members)
    carry_out = getattr(services_of(member).tiers, action)
    change: BucketChange = await member.machine.run(
        carry_out(CallUser(Principal(NODE, "1")), BucketOrder(execute=True))
    )
    return change


async def _expect_rejection(world: OperatorWorld, reason: str) -> None:
    try:
        await _request_bucket_change(world, "reset_bucket")
    except ApiError as rejection:
        if reason in rejection.message or rejection.code.retriable:
            return
        raise
    raise HistoryError("a reset has abandoned a bucket that was in use")


async def _check_archive(world: OperatorWorld, kept: dict[int, bytes]) -> None:
    if lost := kept.items() - (await read_log(world.stage.links(), ARCHIVE)).items():
        raise HistoryError(f"the reset has lost {len(lost)} records that its plan did not list")
    _check_catalogs(world)


def _check_catalogs(world: OperatorWorld) -> None:
    """Checks that the bucket has every segment in the catalogs, before the auditor can upload a missing one again."""
    stored, image = {key for key in world.tier.bucket.objects if key.endswith(LOG)}, world.image
    own_topics = {topic.id for name, topic in (image.topics if image else {}).items() if name in _OWN_TOPICS}
    for tier in filter(None, map(tier_of, world.members)):
        listed = {
            object_name(*key, entry.segment) + LOG
            for key in tier.catalogs.keys()  # noqa: SIM118 - not a mapping
            for entry in tier.catalogs[key].chain
            if key[0] in own_topics and not entry.segment.paged
        }
        if listed - stored:
            raise HistoryError(f"the catalog lists segments that the bucket lacks: {min(listed - stored)}")


def tier_of(member: SimulatedMember) -> TierService | None:
    services = member.node.services if member.up and member.node is not None else None
    return None if services is None else services.tiers.service


def _uses_store(member: SimulatedMember) -> bool:
    return (tier := tier_of(member)) is not None and tier.usable


def _id_of(store: Bucket) -> str:
    return Marker.parse(store.objects[MARKER][0], store.name).bucket_id if MARKER in store.objects else ""


def _local_starts(members: Collection[SimulatedMember]) -> list[int]:
    nodes = (member.node.services for member in members if member.node is not None and member.node.services is not None)
    replicas = (services.records.partitions.find(ARCHIVE, 0) for services in nodes)
    return [replica.log.local_start_offset for replica in replicas if replica is not None]
